"""Runs a range of seeds, and exits with code 1 if any fails."""

import argparse
import contextlib
import sys
import time
import traceback
from collections import Counter
from functools import partial

from forked_runs import run_in_forks
from simulated_cluster.__main__ import seeds_in

from .histories import run_history
from .planted import PLANTED, Bug

SEEDS_PER_FORK = 20
"""The apps that a process has imported are never freed."""


def run(options, seed):
    """Return the failure or "", the verdicts, and the CPU time."""
    timeline, began_s = [], time.process_time()
    failure, seen = "", Counter()
    try:
        bug = PLANTED.get(options.plant, Bug(contextlib.nullcontext))
        with bug.plant():
            seen = run_history(seed, timeline, bug.steps)
    except Exception as error:  # noqa: BLE001 (the other seeds go on)
        failure = f"{error!r:.500}"
        if options.seeds.isdigit():
            stack = "".join(traceback.format_tb(error.__traceback__, limit=-8))
            failure = "\n".join(["", *timeline, stack, repr(error)])
    return failure, seen, time.process_time() - began_s


def main():
    parser = argparse.ArgumentParser(prog="python -m access_model", description=__doc__)
    parser.add_argument("--seeds", default="0-19", help="such as 17, or 0-99,500")
    parser.add_argument("--plant", choices=PLANTED, help="put this bug into the product first")
    parser.add_argument("--jobs", type=int, default=1, help="how many seeds run at once")
    options = parser.parse_args()
    seeds = list(seeds_in(options.seeds))
    failed, verdicts, total_s = 0, Counter(), 0
    outcomes = run_in_forks(partial(run, options), seeds, options.jobs, SEEDS_PER_FORK)
    for seed, (failure, seen, cpu_s) in zip(seeds, outcomes, strict=True):
        verdicts += seen
        total_s += cpu_s
        if failure:
            failed += 1
            print(f"seed {seed}: {failure}", flush=True)
    print("Checked:", ", ".join(f"{name} {count}" for name, count in sorted(verdicts.items())))
    print(f"{failed} of {len(seeds)} seeds failed, in {total_s:.0f} s of CPU time.")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
