"""What the machine alone costs for a transfer in the ledger, from the entry to the reply.

    python -m leftfold.tools.benchmarks.machine [--commands N] [--runs N] [--accounts N] [--json]

Eight sessions send transfers, each with up to 1,024 requests unanswered, in entries of 2,500
commands. This measures everything that the machine does: looking up the session and the handler,
decoding, the handler, encoding, keeping the reply, the digest, and counting calls.

The same entries also go through a machine that counts no calls, which shows what counting costs,
and through the Python code that runs commands while a machine is watched. Then the decoder, the
handler and the encoder are measured alone, and the remainder is reported as the rest. The variants
alternate, so that noise hits all of them. Results are CPU time per transfer: the minimum over the
runs, which has the least noise, and the median. Garbage collection is off. Nothing passes or fails.
"""

import gc
import statistics
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import repeat
from random import Random
from typing import Any

from attrs import define
from rich.console import Console
from rich.table import Table

from ...actors.codec.message_codec import codec_for
from ...actors.ledger import Ledger, Transfer, Transferred
from ...actors.ledger import app as ledger
from ...actors.machine.machine import Machine, Outputs
from ...actors.protocol.build_record import BuildRecord
from ...actors.protocol.rules import CALLS_CHECKED, NEWEST
from ...actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, pack_command, padded
from ...actors.schema.routes import encode_body
from ...actors.table import Table as StateTable
from .measure.report import machine, program

SESSIONS = 8
UNANSWERED_MAX = 1_024
ENTRY_COMMANDS = 2_500
KEY = b"ledger"
SEED = 1
METRIC_WORDS = 512
"""Words of memory for the counts of calls."""
Timings = dict[str, float]


@define
class Work:
    """A log of transfers, made before anything is measured."""

    entries: list[bytes]
    bodies: list[bytes]
    accounts: int

    def machine(self, watched: bool, counted: bool = True, rules: int = NEWEST) -> Machine:
        """A machine with the accounts and the sessions, before the first transfer."""
        metrics = memoryview(bytearray(8 * METRIC_WORDS)).cast("Q") if counted else None
        watch = _ignore if watched else None
        machine = Machine(ledger, None, SEED, watch=watch, figures=metrics)
        actor = ledger.actor_type(Ledger)
        machine.state.actors[actor.id][KEY] = self.ledger()
        machine.state.actors_count = 1
        machine.name_build(BuildRecord("", rules))
        opens = b"".join(
            COMMAND.pack(COMMAND.size, SlotType.OPEN, 0, _session(number), 0, 0, 0, 0)
            for number in range(SESSIONS)
        )
        machine.apply(1, 0, EntryKind.COMMANDS, opens, outputs=Outputs())
        return machine

    def ledger(self) -> Ledger:
        """The accounts, each with enough money for every transfer."""
        return Ledger(StateTable((_account(number), 10**9) for number in range(self.accounts)))


def work_of(commands: int, accounts: int) -> Work:
    """The log: entries with some commands of one session after the other, as a gateway would find
    them.
    """
    rng = Random(SEED)
    bodies: list[bytes] = []
    slots: list[bytes] = []
    requests = [0] * SESSIONS
    while len(slots) < commands:
        session = rng.randrange(SESSIONS)
        for _ in range(min(rng.randrange(1, 33), commands - len(slots))):
            source, target = rng.sample(range(accounts), 2)
            command = Transfer(_account(source), _account(target), rng.randrange(1, 100))
            id, body = ledger.encode(command)
            requests[session] += 1
            request = requests[session]
            unanswered = min(request, UNANSWERED_MAX)
            bodies.append(body)
            slots.append(
                padded(pack_command(id, _session(session), request, unanswered, KEY, body))
            )
    entries = [
        b"".join(slots[at : at + ENTRY_COMMANDS]) for at in range(0, commands, ENTRY_COMMANDS)
    ]
    return Work(entries, bodies, accounts)


def measure(work: Work, rotation: int = 0) -> Timings:
    """Nanoseconds per transfer, once: the whole machine in each variant, and each part."""
    timings: Timings = {}
    digests: set[int] = set()
    variants = (
        ("machine_ns", False, True),
        ("uncounted_ns", False, False),
        ("python_ns", True, True),
    )
    for name, watched, counted in variants if rotation % 2 else variants[::-1]:
        machine = work.machine(watched, counted)
        timings[name] = timed(lambda machine=machine: fold(machine, work.entries))
        digests.add(machine.digest)
    assert len(digests) == 1, "the variants answer differently"
    reads, writes = codec_for(Transfer), codec_for(Transferred)
    assert reads is not None and writes is not None
    by_msgspec = ledger.route_for(Transfer).decode
    timings["decode_ns"] = timed(lambda: exhaust(map(reads.decode, work.bodies)))
    timings["msgspec_decode_ns"] = timed(lambda: exhaust(map(by_msgspec, work.bodies)))
    messages: list[Any] = list(map(reads.decode, work.bodies))
    handler: Callable[..., Transferred] = Ledger.transfer
    actors, contexts = repeat(work.ledger()), repeat(None)  # A transfer asks its context nothing.
    timings["handler_ns"] = timed(lambda: exhaust(map(handler, actors, messages, contexts)))
    reply, times = Transferred(10**9 - 5_000, 10**9 + 5_000), len(messages)
    timings["encode_ns"] = timed(lambda: exhaust(map(writes.encode, repeat(reply, times))))
    timings["msgspec_encode_ns"] = timed(lambda: exhaust(map(encode_body, repeat(reply, times))))
    return {name: elapsed / len(work.bodies) for name, elapsed in timings.items()}


def checked_by_unchecked(work: Work) -> Iterator[float]:
    """For each entry, its time with the check of handlers' calls over its time by the rules before.
    The difference is small, so two machines take turns."""
    machines = [work.machine(False, rules=rules) for rules in (CALLS_CHECKED, CALLS_CHECKED - 1)]
    gc.disable()
    try:
        for index, entry in enumerate(work.entries, 2):
            took_ns = [0, 0]
            for at in (index % 2, 1 - index % 2):
                started_ns = time.thread_time_ns()
                machines[at].apply_entry(index, 0, EntryKind.COMMANDS, entry)
                took_ns[at] = time.thread_time_ns() - started_ns
            yield took_ns[0] / took_ns[1]
    finally:
        gc.enable()


def fold(machine: Machine, entries: list[bytes]) -> None:
    """Apply the entries as logic does."""
    outputs = Outputs()
    for index, entry in enumerate(entries, 2):
        machine.apply(index, 0, EntryKind.COMMANDS, memoryview(entry), outputs=outputs)
        outputs.egress.clear()


def exhaust(items: Iterable[object]) -> None:
    """Run an iterator to its end as cheaply as possible."""
    deque(items, maxlen=0)


def timed(call: Callable[[], None]) -> float:
    """The CPU time of a call in nanoseconds."""
    gc.collect()
    gc.disable()
    try:
        started_ns = time.thread_time_ns()
        call()
        return time.thread_time_ns() - started_ns
    finally:
        gc.enable()


def run(commands: int = 200_000, runs: int = 5, accounts: int = 1_000) -> dict[str, Any]:
    """All measurements."""
    work = work_of(commands, accounts)
    measured: dict[str, list[float]] = {}
    for at in range(runs):
        for name, value in measure(work, at).items():
            measured.setdefault(name, []).append(value)
    least = with_rest({name: min(values) for name, values in measured.items()})
    median = with_rest({name: statistics.median(values) for name, values in measured.items()})

    def ratio(over: str, under: str) -> float:
        """By run, since the variants of one run met the same disturbances."""
        pairs = zip(measured[over], measured[under], strict=True)
        return statistics.median(first / second for first, second in pairs)

    return {
        "machine": machine(),
        "commands": commands,
        "accounts": accounts,
        "least": least,
        "median": median,
        "python_by_machine": ratio("python_ns", "machine_ns"),
        "counted_by_uncounted": ratio("machine_ns", "uncounted_ns"),
        "checked_by_unchecked": statistics.median(
            ratio for _ in range(runs) for ratio in checked_by_unchecked(work)
        ),
        "runs": measured,
    }


def with_rest(timings: Timings) -> Timings:
    """The timings, and the remainder after subtracting the parts."""
    parts = timings["decode_ns"] + timings["handler_ns"] + timings["encode_ns"]
    return {**timings, "rest_ns": timings["machine_ns"] - parts}


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    console = Console()
    machine = results["machine"]
    console.print(
        f"{results['commands']:,} transfers between {results['accounts']:,} accounts; "
        f"{machine['cores']} cores, Linux {machine['kernel']}, Python {machine['python']}"
    )
    table = Table("CPU time per transfer", "least", "median")
    names = {
        "machine_ns": "the machine",
        "decode_ns": "  decoder",
        "handler_ns": "  handler",
        "encode_ns": "  encoder",
        "rest_ns": "  rest",
        "uncounted_ns": "the machine, counting no calls",
        "python_ns": "the Python code",
        "msgspec_decode_ns": "  msgspec's decoder",
        "msgspec_encode_ns": "  msgspec's encoder",
    }
    for name, title in names.items():
        least, median = results["least"][name], results["median"][name]
        table.add_row(title, f"{least / 1e3:.3f} us", f"{median / 1e3:.3f} us")
    console.print(table)
    console.print(f"the Python code takes {results['python_by_machine']:.2f} times as long")
    console.print(
        f"counting calls takes {results['counted_by_uncounted'] - 1:+.1%}, the median of the runs; "
        f"{results['least']['machine_ns'] / results['least']['uncounted_ns'] - 1:+.1%} of the least"
    )
    console.print(f"checking what handlers call takes {results['checked_by_unchecked'] - 1:+.1%}")


def _ignore(ordinal: int) -> None:
    """A watch that does nothing."""


def _session(number: int) -> bytes:
    return number.to_bytes(8, "little") + b"sessions"


def _account(number: int) -> str:
    return f"account {number}"


main = program(run, show)

if __name__ == "__main__":
    main()
