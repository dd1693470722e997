"""Chooses the cases that the command line asks for, and groups their findings by signature."""

import re
from itertools import filterfalse
from textwrap import indent

from attrs import evolve

from . import pasted
from .drawing import draw_case
from .open_bugs import OPEN_BUGS
from .readers import READERS
from .release_histories import ReleaseCase
from .running import SEEDED_MODES
from .shrinking import as_test, shrink

SEEDS_SHOWN_MAX = 8


def cases_for(options):
    if options.cases:
        return eval(options.cases.read(), vars(pasted))
    if options.mode in SEEDED_MODES:
        return [ReleaseCase(seed, options.mode) for seed in options.seeds]
    cases = [draw_case(seed, options.mode) for seed in options.seeds]
    if options.readers:
        usable = (name for name, row in READERS.items() if row.shares[options.mode])
        readers = tuple(filter(options.readers.search, usable))
        cases = [evolve(case, readers=readers) for case in cases]
    if options.without:
        kept = lambda case: tuple(filterfalse(options.without.search, case.readers))
        cases = [evolve(case, readers=kept(case)) for case in cases]
    return cases


def report_on(campaign, cases, to_shrink):
    """`to_shrink` is a pattern for signatures, or None."""
    groups = {}
    for case, findings in zip(cases, campaign.run(cases), strict=True):
        for finding in findings:
            groups.setdefault(finding.signature, []).append((case, finding))
    report = {"cases": len(cases), "findings": [], "open_bugs": []}
    for signature, found in sorted(groups.items()):
        case, finding = min(found, key=lambda pair: len(repr(pair[0])))
        seeds = [case.seed, *(other.seed for other, _ in found if other is not case)]
        group = {"signature": signature, "seeds": seeds, "detail": finding.detail}
        if to_shrink and to_shrink.search(signature) and case.mode not in SEEDED_MODES:
            group |= _shrunk(campaign, case, finding)
        is_open = any(re.search(pattern, signature) for pattern in OPEN_BUGS)
        report["open_bugs" if is_open else "findings"].append(group)
    return report


def _shrunk(campaign, case, finding):
    details = [finding.detail]

    def fails(candidate):
        same = [f.detail for f in campaign.run([candidate])[0] if f.signature == finding.signature]
        details.extend(same)
        return bool(same)

    return {"test": as_test(shrink(case, fails)), "detail": details[-1]}


def report_text(report):
    lines = []
    for group in report["findings"]:
        seeds = ", ".join(map(str, group["seeds"][:SEEDS_SHOWN_MAX]))
        lines.append(f"{group['signature']} (in {len(group['seeds'])} cases, seeds {seeds})")
        lines += [indent(group["detail"].rstrip(), "    "), group.get("test", "")]
    lines += [f"Still open: {group['signature']}" for group in report["open_bugs"]]
    return "\n".join([*lines, f"{len(report['findings'])} findings in {report['cases']} cases."])
