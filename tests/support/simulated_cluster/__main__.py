"""Runs a range of seeds, and exits with code 1 if any fails."""

import argparse
import contextlib
import sys
import traceback
from collections import Counter
from functools import partial

from attrs import evolve
from forked_runs import run_in_forks

from .campaign import APPS, RARE_PATHS, run_seed
from .faults import FAULTS, FAULTS_ON_REQUEST
from .planted import PLANTED


def seeds_in(text):
    for part in text.split(","):
        first, _, last = part.partition("-")
        yield from range(int(first), int(last or first) + 1)


def run(options, seed):
    """The outcome, with its error as text, so that another process can take it."""
    with PLANTED[options.plant]() if options.plant else contextlib.nullcontext():
        outcome = run_seed(seed, options.app, options.fault)
    if outcome.error is None:
        return outcome
    text = f"{outcome.error!r:.300}"
    if options.seeds.isdigit():
        text += "\n" + "".join(traceback.format_exception(outcome.error, limit=-8))
    return evolve(outcome, error=text)


def main():
    parser = argparse.ArgumentParser(prog="python -m simulated_cluster", description=__doc__)
    parser.add_argument("--seeds", default="0-19", help="such as 17, or 0-99,500")
    parser.add_argument("--timeline", action="store_true", help="print each seed's whole timeline")
    parser.add_argument("--plant", choices=PLANTED, help="put this bug into the product first")
    parser.add_argument("--app", choices=APPS, help="default: the seeds take turns")
    faults = [fault.__name__ for fault in FAULTS + FAULTS_ON_REQUEST]
    parser.add_argument("--fault", choices=faults, help="add much of this fault to every seed")
    parser.add_argument("--jobs", type=int, default=1, help="how many seeds run at once")
    parser.add_argument("--first", action="store_true", help="stop at the first seed that fails")
    options = parser.parse_args()
    seeds, failed, reached = list(seeds_in(options.seeds)), [], Counter()
    cpu_s = simulated_s = 0
    for outcome in run_in_forks(partial(run, options), seeds, options.jobs):
        reached.update(outcome.reached.keys())
        cpu_s, simulated_s = cpu_s + outcome.cpu_s, simulated_s + outcome.simulated_s
        if options.timeline:
            print(*outcome.timeline, sep="\n")
        verdict = "ok"
        if outcome.has_failed:
            verdict = f"FAILED: {outcome.error}"
            failed.append(outcome.seed)
        elif outcome.error is not None:
            verdict = f"an open bug: {outcome.error}"
        name = f"seed {outcome.seed} ({outcome.app})"
        print(f"{name}: {outcome.fingerprint}, {outcome.cpu_s:.1f} s, {verdict}", flush=True)
        if failed and options.first:
            return 1
    print("Seeds that took each rare path:", ", ".join(f"{p} {reached[p]}" for p in RARE_PATHS))
    print(f"{len(seeds)} seeds simulated {simulated_s:.0f} s in {cpu_s:.0f} s of CPU time.")
    if failed:
        print(f"Failed: {','.join(map(str, failed))}. Run one alone to see its timeline.")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
