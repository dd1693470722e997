"""Prints the result of `leftfold upgrade --check`: first the verdict, then what would differ, and last
whether the release can be rolled back.

`leftfold dev` shows parts of it, from the check's JSON.

The check makes two comparisons, and the wording depends on both. `result.replay` compares the
active build, run here, with what clients received, which reveals a change of Python or a library.
`result.answers` and `result.state` compare the new code with the active build, both run here.
history/comparing/upgrade_check.py describes the check and its terms.

`result` is the `UpgradeCheck`, and `report` is the same as a dict. The functions that are shared
with `leftfold dev` take the dict.

Three kinds of the app's code change stored data in a release. An *upcaster* converts an actor to
its new version. A *migration* runs once, at the switch to the new build. A *backfill* is a job that
a migration starts, and that visits the actors afterwards.
"""

from typing import Any

from rich.console import Console

from ....actors.protocol.plain_text import one_line
from ....actors.protocol.rules import NEWEST
from ....actors.releases.report import Drop
from ...history.comparing.backfill_trial import Backfill
from ...history.comparing.invariant_trial import InvariantResult
from ...history.comparing.replay_check import ReplayCheck, Span
from ...history.comparing.upgrade_check import UpgradeCheck
from ...terminal.console import stdout_console
from ...terminal.plurals import counted
from ..diff import print_fields

SHOWN_MAX = 40
"""The most ranges of entries that are listed in which the replay gives other answers."""
LISTED_MAX = 10
"""The most changes to stored data that are listed. More are only counted, by class and field."""
LONG_WAIT_S = 0.5
"""A migration that takes longer than this, about a failover's time, gets the advice to use a
job."""
INVARIANT_SENTENCES = {
    "broken": "error: The release breaks the {}{}",
    "broken_before": "warning: Even before the release, the {} is broken{}",
    "unsettled": "warning: Perhaps because not everything was tried, the {} is broken{}",
}
"""The sentence for each outcome of an invariant that does not hold. The first blank takes the
invariant's name, and the second the number of actors."""


def print_check(result: UpgradeCheck) -> None:
    """Print the whole result of the check."""
    console = stdout_console(soft_wrap=True, markup=False)
    report = result.to_dict()
    if result.mistakes:
        mistakes = counted(len(result.mistakes), "mistake")
        console.print(f"error: A replica would not start, because of {mistakes} in the app:")
        for mistake in result.mistakes:
            console.print(f"  {mistake}")
    if result.verdict == "accepted":
        subject = "Apart from that, the cluster" if result.mistakes else "The cluster"
        console.print(f"{subject} would accept this build.")
        _print_drops(console, report)
        if not (result.drops or result.dropped or result.given_up):
            console.print("It drops no field that holds a value.")
        _print_versions(console, result)
        if result.not_kept:
            console.print(
                "warning: It changes stored values, and this replica would keep no state to repair "
                f"them from: {result.not_kept}. Run `leftfold backup` first."
            )
    elif result.verdict == "refused":
        console.print(f"error: The cluster would refuse this build: {result.refused}")
    else:
        console.print(f"error: {result.refused}")
    console.print(f"\nactive    {result.active or 'unknown'}\nnew       {result.new}")
    if result.verdict == "accepted":
        _print_conversion(console, report)
        _print_trial(console, report)
        _print_replay(console, result.replay)
        _print_comparison(console, result, report)
        for failure in result.conversion.queries.failures:
            console.print(f"warning: {failure}")
        for part in result.not_tried:
            console.print(f"Not tried: {part}.")
        if not result.is_safe:
            console.print("error: Do not release this build: see the errors above.")
        if result.conversion.way_back:
            console.print(result.conversion.way_back)


def _print_comparison(console: Console, result: UpgradeCheck, report: dict[str, Any]) -> None:
    """Print how the new code's answers and states differ from the active build's, when both replay
    the last commands."""
    if result.not_compared:
        console.print(f"error: Its answers could not be compared. {result.not_compared}")
        return
    if result.left_out:
        console.print(
            f"warning: The comparison leaves out {counted(result.left_out, 'earlier command')}, "
            "since the two builds cannot both read the state of that time."
        )
    if not result.commands:
        console.print("No command was replayed, so no answers are compared.")
        return
    if not result.is_known:
        console.print(
            "The log does not have the sources of the active build, so answers and states are "
            "not compared. To compare them, use `leftfold diff` with --path-a and the directory "
            "of the old sources."
        )
        return
    commands = "one command" if result.commands == 1 else f"the last {result.commands:,} commands"
    window = f"{commands} (entries {result.first} to {result.last})"
    builds_differ = bool(result.answers or result.state.actors)
    if not result.replay.passes and not builds_differ:
        # "Those differences" are the ones that `_print_replay` has just listed.
        console.print(f"For {window}, the new code has those differences too, and no others.")
        return
    count = result.answers or "none"
    than = "" if result.replay.passes else " than the active build does here"
    ending = ":" if result.answers else "."
    console.print(f"Of {window}, the new code answers {count} differently{than}{ending}")
    for line in result.groups.lines():
        console.print(line)
    if result.state.actors:
        print_different_actors(console, report)
    elif result.replay.changes or not result.replay.passes:
        console.print("Under this Python and these libraries, both builds store the same values.")
    elif result.upcast.actors:
        console.print("It leaves every actor in the state to which the upcasters convert it.")
    elif result.migrated.actors:
        console.print("It leaves every actor in the state to which the migrations convert it.")
    else:
        console.print("It leaves every actor in the same state.")
    if builds_differ:
        console.print(
            "This compares two replays, by the active build and by the new code. For a command "
            'from before the active build, "was" may not be what its client got.'
        )
    # Whether the check fails only because answers or states differ, which may be intended.
    only_differs = result.replay.passes and not any(finding.breaks for finding in result.findings)
    only_differs = only_differs and not result.conversion.queries.failures
    if only_differs and result.is_safe and not result.passes:
        console.print(
            "If you intend these differences, go ahead: the upgrade changes only later commands."
        )


def _print_versions(console: Console, result: UpgradeCheck) -> None:
    """Say if the release also raises the cluster version, or leaves the app's code as it is."""
    if not result.is_known:
        return
    if result.rules < NEWEST:
        console.print(
            f"The cluster is at version {result.rules}, and moves to {NEWEST} once all voters run this "
            "leftfold. The new code is checked under that version. The move cannot be rolled back: "
            "only the restore of an earlier backup returns to the previous leftfold."
        )
    if not result.conversion.is_other_code:
        console.print("The app's code is that of the active build.")


def print_effects_on_data(console: Console, report: dict[str, Any]) -> None:
    """Print what the upgrade does to stored data, given `UpgradeCheck.to_dict()`."""
    _print_drops(console, report)
    _print_conversion(console, report)
    _print_trial(console, report)


def _print_drops(console: Console, report: dict[str, Any]) -> None:
    for drop in (Drop(**fields) for fields in report["drops"]):
        console.print(f"It drops {drop}, as declared.")
    for problem in report["dropped"]:
        console.print(f"warning: Some stored values would be dropped: {problem}.")
    for problem in report["given_up"]:
        console.print(
            f"warning: Some stored messages could no longer be retried or read: {problem}."
        )


def _print_conversion(console: Console, report: dict[str, Any]) -> None:
    """Print the errors and warnings about the switch, and what its upcasters and migrations
    change."""
    for finding in sorted(report["findings"], key=lambda finding: not finding["breaks"]):
        console.print(f"{'error' if finding['breaks'] else 'warning'}: {finding['sentence']}")
    for error in report["errors"]:
        console.print(f"error: {error}")
    for warning in report["warnings"]:
        console.print(f"warning: {warning}")
    if count := report["upcast"]["different_actors"]:
        console.print(f"The upcasters change {counted(count, 'actor')}:")
        _print_changes(console, report["upcast"], "is now", "after the upgrade")
    if report["migrations"]:
        count = report["migrated"]["different_actors"]
        names, actors = ", ".join(report["migrations"]), counted(count, "actor")
        console.print(f"The upgrade runs {names}, which changes {actors}{':' if count else '.'}")
        _print_changes(console, report["migrated"], "before", "after")
        if (seconds := report["migration_seconds"]) >= LONG_WAIT_S:
            console.print(
                f"warning: All clients will wait about {seconds:.1f} s for that. If the change need "
                "not be atomic, let the migration start a job with `context.for_each`."
            )
        else:
            console.print(f"Clients will wait about {max(1, round(1e3 * seconds))} ms for that.")


def _print_trial(console: Console, report: dict[str, Any]) -> None:
    """Print the results of running the backfills and invariants on a copy of the state."""
    if failure := report["trial_failure"]:
        console.print(f"error: Its backfills and invariants could not be tried. {failure}")
    backfills = [Backfill(**fields) for fields in report["backfills"]]
    for backfill in backfills:
        start = f"The backfill {backfill.command} of {backfill.migration}"
        visited = counted(backfill.done + backfill.missed, "actor")
        if not backfill.failures:
            console.print(f"{start} visits {visited}.")
            continue
        where = (
            f"for {backfill.missed:,} of {visited}" if backfill.missed else "in its final method"
        )
        console.print(f"error: {start} fails {where}:")
        for failure in backfill.failures:
            console.print(f"  {one_line(failure)}")
    if backfills:
        count = report["backfilled"]["different_actors"]
        subject = "It changes" if len(backfills) == 1 else "Together they change"
        console.print(f"{subject} {counted(count, 'actor')}{':' if count else '.'}")
        _print_changes(console, report["backfilled"], "before", "after")
    _print_invariants(console, [InvariantResult(**fields) for fields in report["invariants"]])


def _print_invariants(console: Console, results: list[InvariantResult]) -> None:
    for invariant in results:
        if sentence := INVARIANT_SENTENCES.get(invariant.outcome):
            new = "new " if invariant.is_new else ""
            name = f"{new}invariant {invariant.name}"
            actors = f" for {counted(invariant.actors, 'actor')}" if invariant.actors else ""
            console.print(sentence.format(name, actors) + (":" if invariant.examples else "."))
            for example in invariant.examples:
                console.print(f"  {example}")
    if holding := sum(invariant.outcome == "holds" for invariant in results):
        verb_ending = "s" if holding == 1 else ""
        console.print(f"{counted(holding, 'invariant')} hold{verb_ending} after the release.")


def _print_changes(console: Console, changes: dict[str, Any], a: str, b: str) -> None:
    """Print the fields that differ between two states, which are labeled `a` and `b`. If there are
    many, print their counts and a few examples."""
    if not changes["different_actors"]:
        return
    if len(changes["differences"]) > LISTED_MAX:
        rows = changes["by_field"]
        for row in rows:
            console.print(f"  {row['actor']} {row['field']}: {counted(row['actors'], 'actor')}")
        console.print("For example:")
        examples = [example for row in rows for example in row["examples"]]
        changes = {"differences": examples, "left_out": 0}
    print_fields(console, changes, a, b)


def print_different_actors(console: Console, report: dict[str, Any]) -> None:
    """Print the actors that the new code would have left in another state."""
    actors = counted(report["state"]["different_actors"], "actor")
    if report["upcast"]["different_actors"] or report["migrated"]["different_actors"]:
        # The release converts the stored state, so the new code's replay is compared with the
        # converted state, and not with what is stored today.
        converters = "upcasters" if report["upcast"]["different_actors"] else "migrations"
        console.print(
            f"It leaves {actors} in a different state from the one that the {converters} produce:"
        )
        _print_changes(console, report["state"], "after the upgrade", "had the new code run")
    else:
        console.print(f"It leaves {actors} in a different state:")
        _print_changes(console, report["state"], "was", "would be")


def _print_replay(console: Console, replay: ReplayCheck) -> None:
    """Report on Python and the libraries, unless they are the same and nothing differs."""
    if replay.passes:
        if replay.changes and replay.compared:
            console.print(f"{replay.changes} The replay still matches what clients received.")
            if replay.snapshot:
                console.print(f"Its actors also match the snapshot of entry {replay.snapshot}.")
        elif replay.changes:
            console.print(
                f"warning: {replay.changes} Whether that changes any result is unknown, because "
                "the log records no digests of these entries. Upgrade leftfold first, let it serve "
                "some commands, and check again."
            )
        return
    cause = replay.changes or (
        "The versions of Python and the libraries have not changed, so look for a changed file, "
        "or a handler that is not deterministic."
    )
    console.print(
        f"error: The active build gives different results here than on the replicas. {cause}"
    )
    for span in replay.spans[:SHOWN_MAX]:
        _print_span(console, span)
    if replay.different > SHOWN_MAX:
        console.print(f"  and {replay.different - SHOWN_MAX} more.")
    if replay.state.actors:
        actors = counted(replay.state.actors, "actor")
        console.print(f"At entry {replay.snapshot}, the snapshot has {actors} in another state:")
        print_fields(console, replay.state.to_dict(), "was", "would be")
    console.print(
        "A rolling restart would quarantine these actors. First roll out code whose results do not "
        "depend on the change, or stop all replicas cleanly and change them together."
    )


def _print_span(console: Console, span: Span) -> None:
    """Print a range of entries whose replay gives other answers, with the commands that may be the
    cause."""
    where = (
        f"entry {span.last}" if span.first == span.last else f"entries {span.first} to {span.last}"
    )
    which = f"at least one of {span.commands} answers" if span.commands > 1 else "the answer"
    console.print(f"In {where}, {which} is not what clients received:")
    for suspect in span.suspects:
        console.print(suspect.summary())
