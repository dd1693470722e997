"""Runs a range of seeds, and exits with code 1 if any fails."""

import argparse
import contextlib
import gc
import sys
import traceback
from collections import Counter

from .campaign import RARE_PATHS, run_seed
from .planted import PLANTED


def seeds_in(text):
    for part in text.split(","):
        first, _, last = part.partition("-")
        yield from range(int(first), int(last or first) + 1)


def main():
    parser = argparse.ArgumentParser(prog="python -m simulated_cluster", description=__doc__)
    parser.add_argument("--seeds", default="0-19", help="such as 17, or 0-99,500")
    parser.add_argument("--timeline", action="store_true", help="print each seed's whole timeline")
    parser.add_argument("--plant", choices=PLANTED, help="put this bug into the product first")
    options = parser.parse_args()
    seeds, failed, reached = list(seeds_in(options.seeds)), [], Counter()
    cpu_s = simulated_s = 0
    for seed in seeds:
        with PLANTED[options.plant]() if options.plant else contextlib.nullcontext():
            outcome = run_seed(seed)
        if seed % 20 == 0:
            gc.collect()
        reached.update(outcome.reached.keys())
        cpu_s, simulated_s = cpu_s + outcome.cpu_s, simulated_s + outcome.simulated_s
        if options.timeline:
            print(*outcome.timeline, sep="\n")
        verdict = "ok" if outcome.error is None else f"FAILED: {outcome.error!r:.300}"
        print(f"seed {seed}: {outcome.fingerprint}, {outcome.cpu_s:.1f} s, {verdict}", flush=True)
        if outcome.error is not None:
            failed.append(seed)
            if len(seeds) == 1:
                traceback.print_exception(outcome.error, limit=-6, file=sys.stdout)
    print("Seeds that took each rare path:", ", ".join(f"{p} {reached[p]}" for p in RARE_PATHS))
    print(f"{len(seeds)} seeds simulated {simulated_s:.0f} s in {cpu_s:.0f} s of CPU time.")
    if failed:
        print(f"Failed: {','.join(map(str, failed))}. Run one alone to see its timeline.")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
