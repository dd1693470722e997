"""Runs thousands of random histories of a simulated cluster, and prints how often each kind of
event occurred.

    PYTHONPATH=tests/support python -m simulated_raft.campaign [--episodes] [--seeds N] [--first S] [--steps N]
        [--seconds S] [--failures-max N] [--trace]

It runs seeds S … S + N - 1. Each history has --steps uniformly random steps (chaos.py) or
episodes (episodes.py), followed by a fault-free period; no history starts after --seconds. The
program fails if a history violates safety or its replicas disagree at the end, and prints the
command that reproduces that history (--trace also prints every event). It also fails if a required
kind of event never occurred: a campaign without elections proves nothing.
"""

import argparse
import math
import sys
import time
import traceback
from collections import Counter
from pathlib import Path

from simulated_raft.chaos import Chaos
from simulated_raft.episodes import EPISODES, Episodes

STEPS = 600
NEEDED = (
    "elections",
    "overwritten tails",
    "installed snapshots",
    "joint changes",
    "lost unsynced tails",
    "repaired logs",
    "decided batches",
    "emptied disks",
)
NEEDED_IN_EPISODES = (
    "elections",
    "overwritten tails",
    "installed snapshots",
    "joint changes",
    "emptied disks",
    "resumed deposed leaders",
    "healed",
)
TRACE_LINES = 200


def play(
    seed: int, steps: int, lines: list[str] | None = None, *, episodes: bool = False
) -> tuple[Counter[str], str]:
    """Run one history; returns its event counts and its failure message (empty if it passed)."""
    chaos = Episodes(seed) if episodes else Chaos(seed)
    if lines is not None:
        chaos.cluster.trace = lines.append
    try:
        chaos.run(steps)
    except Exception as error:  # noqa: BLE001 - report the seed for any error
        frame = traceback.extract_tb(error.__traceback__)[-1]
        where = f"{Path(frame.filename).name}:{frame.lineno}"
        return chaos.cluster.counts, f"{type(error).__name__} at {where}: {error}"
    return chaos.cluster.counts, ""


def campaign(
    first: int,
    seeds: int,
    steps: int,
    failures_max: int = 20,
    *,
    episodes: bool = False,
    seconds: float = math.inf,
) -> tuple[Counter[str], list[str]]:
    """Run many histories; returns their combined event counts, and a line for each failure, up to
    `failures_max`."""
    counts, failures = Counter[str](), list[str]()
    until_s = time.monotonic() + seconds
    for seed in range(first, first + seeds):
        if time.monotonic() >= until_s:
            break
        events, failure = play(seed, steps, episodes=episodes)
        counts.update(events)
        counts["histories"] += 1
        if failure:
            kind = "--episodes " if episodes else ""
            command = f"PYTHONPATH=tests/support python -m simulated_raft.campaign {kind}--seeds 1 --first {seed} --steps {steps} --trace"
            failures.append(f"seed {seed}: {failure}\n    {command}")
            if len(failures) >= failures_max:
                break
    return counts, failures


def main() -> int:
    parser = argparse.ArgumentParser(description="Random histories of a simulated Raft cluster.")
    parser.add_argument("--episodes", action="store_true", help="raft_episodes.py, not chaos.py")
    parser.add_argument("--seeds", type=int, default=2000)
    parser.add_argument("--first", type=int, default=1)
    parser.add_argument("--steps", type=int, help=f"{STEPS}, or {EPISODES} episodes")
    parser.add_argument("--seconds", type=float, default=math.inf)
    parser.add_argument("--failures-max", type=int, default=20)
    parser.add_argument("--trace", action="store_true")
    arguments = parser.parse_args()
    episodes = arguments.episodes
    steps = arguments.steps or (EPISODES if episodes else STEPS)
    if arguments.trace:
        lines: list[str] = []
        _, failure = play(arguments.first, steps, lines, episodes=episodes)
        print("\n".join([*lines[-TRACE_LINES:], failure or "The history passed."]))
        return bool(failure)

    began = time.monotonic()
    counts, failures = campaign(
        arguments.first,
        arguments.seeds,
        steps,
        arguments.failures_max,
        episodes=episodes,
        seconds=arguments.seconds,
    )
    kind = "episodes" if episodes else "steps"
    print(
        f"{counts['histories']} histories of {steps} {kind} from seed {arguments.first}, ", end=""
    )
    print(f"{time.monotonic() - began:.0f} s:")
    for name, count in sorted(counts.items()):
        print(f"  {count:9,}  {name}")
    needed = NEEDED_IN_EPISODES if episodes else NEEDED
    missing = [name for name in needed if not counts[name]]
    for line in failures:
        print(line)
    if missing:
        print(f"None of these histories had {', '.join(missing)}: use more seeds, or fix the test.")
    return bool(failures or missing)


if __name__ == "__main__":
    sys.exit(main())
