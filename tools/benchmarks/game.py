"""What a tick of the game costs, and how many players one core can serve.

    python -m leftfold.tools.benchmarks.game [--ticks N] [--json]

One arena runs in this process. Each player turns twice a second, and rejoins as soon as their snake
dies. A new machine then replays that log, and its CPU time is measured. For disk, network and web
server, see browsers.py and clicks.py.
"""

import random
import time
from typing import Any

from rich.table import Table

from ...actors.examples.game import SNAKES_MAX, TICK_NS, WILD, Arena, Join, Turn, app
from ...actors.machine.machine import Machine, Outputs
from ...actors.protocol.slot_layout import EntryKind
from ...actors.testing import Folded
from ..terminal.console import stdout_console
from .measure.report import machine, program

KEY = "main"
PLAYERS = (10, 100, SNAKES_MAX - WILD)
TURNS_PER_TICK = 0.2
SEED = 1


def _play(players: int, ticks: int) -> Folded:
    """Play a game to get its log. Each player's number also serves as their secret."""
    fold, rng = Folded(app, seed=SEED, strict=False), random.Random(SEED)
    snakes: dict[int, int] = {}
    for _ in range(ticks):
        for secret in range(1, players + 1):
            if secret not in snakes or snakes[secret] not in fold.actor(Arena, KEY).snakes:
                snakes[secret] = fold.ask(KEY, Join("player", secret)).snake
            elif rng.random() < TURNS_PER_TICK:
                fold.ask(KEY, Turn(snakes[secret], secret, rng.randrange(4)))
        fold.advance(ns=TICK_NS)
    return fold


def _measure(players: int, ticks: int) -> dict[str, float]:
    log = _play(players, ticks).log
    replayer = Machine(app, None, SEED)
    spent_ns = dict.fromkeys(EntryKind, 0)
    for index, entry in enumerate(log, 1):
        outputs = Outputs()
        began_ns = time.process_time_ns()
        replayer.apply(index, entry.time_ns, entry.kind, entry.body, outputs=outputs)
        spent_ns[entry.kind] += time.process_time_ns() - began_ns
        assert outputs.egress == entry.egress, "the same game is measured as was played"
    return {
        "players": players,
        "tick_us": spent_ns[EntryKind.TIME] / ticks / 1e3,
        "commands_us": spent_ns[EntryKind.COMMANDS] / ticks / 1e3,
        "players_per_core": players * ticks * TICK_NS / sum(spent_ns.values()),
    }


def run(ticks: int = 3_000) -> dict[str, Any]:
    """Return the results for a small, a busy and a full arena."""
    ticks = max(1, ticks)
    return machine() | {"ticks": ticks, "arenas": [_measure(count, ticks) for count in PLAYERS]}


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    table = Table("players in an arena", "a tick, µs", "its commands, µs", "players on one core")
    for arena in results["arenas"]:
        table.add_row(*(f"{value:,.0f}" for value in arena.values()))
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
