"""Compares a range of seeds, and exits with code 1 if any disagrees."""

import argparse
import random
import sys
import time
import traceback
import warnings
from collections import Counter

from forked_runs import run_in_forks
from simulated_cluster.__main__ import seeds_in

from .apps import draw_app
from .comparing import compare

SEEDS_PER_FORK = 20
"""The apps that a process imports are never freed."""


def outcome_of(seed):
    """What the seed has covered, and its error as text."""
    began_s = time.process_time()
    try:
        covered, error = compare(seed), ""
    except Exception as raised:  # noqa: BLE001 - it is the finding
        covered, error = Counter(), "".join(traceback.format_exception(raised, limit=-3))
    covered["cpu_ms"] = round(1_000 * (time.process_time() - began_s))
    return covered, error


def main():
    parser = argparse.ArgumentParser(prog="python -m folded_comparison", description=__doc__)
    parser.add_argument("--seeds", default="0-19", help="such as 17, or 0-99,500")
    seeds = list(seeds_in(parser.parse_args().seeds))
    warnings.simplefilter("ignore")
    total, failed = Counter(), []
    outcomes = run_in_forks(outcome_of, seeds, seeds_per_fork=SEEDS_PER_FORK)
    for seed, (covered, error) in zip(seeds, outcomes, strict=True):
        total.update(covered)
        if error:
            failed.append(seed)
            print(f"Seed {seed} FAILED: {error}", flush=True)
    if failed == seeds[:1] == seeds:
        print(draw_app(random.Random(f"comparison {seeds[0]}")).text)
    print(", ".join(f"{name} {count:,}" for name, count in total.items()))
    print(f"{len(seeds) - len(failed)} of {len(seeds)} seeds agree.")
    if failed:
        print(f"Failed: {','.join(map(str, failed))}. Run one alone to see its app.")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
