"""Shows which command or query the logic process is running, in a mapped file of 64-bit *words*.
The supervisor keeps the file in memory, where a full disk cannot stop logic.

*Logic* is the process that applies committed log entries to the actors. A command's *position* is
the index of its entry and its *ordinal*, or number, within that entry. A *preparation* converts the
state for a new version of the app, in short *slices* between entries.

Logic writes the position before it runs each command, which costs one store. The supervisor reads
the file regularly, to find a command or query that does not end (runtime/supervisor/stalls.py). If
logic dies, the file still names what it was running.

The supervisor writes the word OVERDUE, the gateway GATEWAY_TURNS, consensus MEMORY_PERCENT and
LOGIC_BYTES_MAX, and logic all others. A reader may see the words of two commands mixed for a moment, so
it must read twice before it acts.

After the words, the file has a copy of the last query, and then logic's table of what requests cost
(request_costs.h).
"""

import mmap
from hashlib import blake2b
from pathlib import Path
from typing import Any, Self
from zlib import crc32

from attrs import define

from ...actors.protocol.slot_layout import COMMAND, FRAME_BYTES_MAX, SlotType, Status, reply_slot

WORDS = 13
(
    INDEX,
    ORDINAL,
    MESSAGE,
    RUNNING,
    PID,
    OVERDUE,
    EVENT_BYTES,
    MAY_ARCHIVE,
    BUILD_ENTRY,
    GATEWAY_TURNS,
    MEMORY_PERCENT,
    OWED_COUNT,
    LOGIC_BYTES_MAX,
) = range(WORDS)
"""The indexes of the words.

INDEX, ORDINAL and MESSAGE are the position and the message id of the running command. RUNNING says
what kind of work logic is doing (see below), and PID is logic's process id. OVERDUE is the
`interruptible_number` of the query or slice that the supervisor wants to interrupt.

EVENT_BYTES, MAY_ARCHIVE and OWED_COUNT are for runtime/consensus/admission/memory_room.py.
EVENT_BYTES is the size of the retained events. MAY_ARCHIVE says whether the app both emits events
and has commands that free memory. OWED_COUNT is the number of effects, results and dropped timers
that wait for a worker or an operator.

BUILD_ENTRY is the index of the last entry that may change the build. GATEWAY_TURNS is the gateway's
heartbeat. It is not among the metrics, because those stand still on a full disk.

LOGIC_BYTES_MAX is the memory that logic may use before commands are refused. It is 1 while they are
refused, and 0 until it is known.
"""
QUERY_BYTES_MAX = FRAME_BYTES_MAX
COSTS_AT = WORDS * 8 + QUERY_BYTES_MAX
COSTS_BYTES_MAX = 64 * 1024
SIZE_BYTES = COSTS_AT + COSTS_BYTES_MAX

IDLE, APPLYING, QUERYING, PREPARING = range(4)
"""The values of the word RUNNING.

Only a command can *park* the replica, that is, stop it by crashing logic at every start. A restart
repeats neither a query nor a slice of the preparation for a new build. During a preparation,
ORDINAL counts the slices.
"""
PREPARATION = "preparation"
"""A special entry among the fingerprints of queries that have crashed logic. It says that a slice
of a preparation has done so."""


@define
class RunningCommand:
    """The mapped words, and the slot of the last query."""

    words: memoryview
    query: memoryview
    path: Path
    costs: memoryview

    @classmethod
    def create(cls, path: Path) -> Self:
        """Write the file with zeros, and map it."""
        path.write_bytes(bytes(SIZE_BYTES))
        return cls.open(path)

    @classmethod
    def open(cls, path: Path) -> Self:
        """Map an existing file."""
        with path.open("r+b") as file:
            memory = memoryview(mmap.mmap(file.fileno(), SIZE_BYTES))
        words, query = memory[: WORDS * 8].cast("Q"), memory[WORDS * 8 : COSTS_AT]
        return cls(words, query, path, memory[COSTS_AT:])

    def clear(self) -> None:
        """Set all words to 0, before logic is started again."""
        for word in range(WORDS):
            self.words[word] = 0
        self.costs[:] = bytes(COSTS_BYTES_MAX)

    def set_gateway_turns(self, turns: int) -> None:
        """Show the watchdog that the gateway is not spinning."""
        self.words[GATEWAY_TURNS] = turns

    def memory_percent(self) -> int:
        """Return how much memory is in use, where 100 is the amount at which commands are
        refused."""
        return self.words[MEMORY_PERCENT]

    def running(self) -> tuple[int, int] | None:
        """Return (index, ordinal) of the command that is running, or None."""
        if not self.words[RUNNING]:
            return None
        return self.words[INDEX], self.words[ORDINAL]

    def applying(self) -> bool:
        """Return whether logic is running a command or a timer of the log, and not a query."""
        return self.words[RUNNING] == APPLYING

    def is_changing_build(self) -> bool:
        """Return whether logic is applying an upgrade or a rollback."""
        return self.applying() and 0 < self.words[INDEX] == self.words[BUILD_ENTRY]

    def query_number(self) -> int:
        """Return a number that identifies the running query, or 0 if none is running."""
        if self.words[RUNNING] != QUERYING:
            return 0
        return 1 + crc32(self.query[: COMMAND.size])

    def call(self) -> tuple[int, int] | bytes | None:
        """Return what identifies the running call: a command's position, a query's header, or
        None."""
        if self.words[RUNNING] == QUERYING:
            return bytes(self.query[: COMMAND.size])
        return self.running()

    def is_preparing(self) -> bool:
        """Return whether logic is running a slice of a preparation."""
        return self.words[RUNNING] == PREPARING

    def interruptible_number(self) -> int:
        """Return a number that identifies the running query or slice, or 0 if neither is
        running."""
        return self.words[ORDINAL] if self.is_preparing() else self.query_number()

    def details(self) -> dict[str, Any]:
        """Return the position as the tools show it."""
        is_query = self.words[RUNNING] == QUERYING
        return {
            "index": self.words[INDEX],
            "ordinal": self.words[ORDINAL],
            "message": COMMAND.unpack_from(self.query)[2] if is_query else self.words[MESSAGE],
        }


def fingerprint(query: memoryview) -> str:
    """Return a digest that is equal for all queries with one message, key and body, whichever
    session sends them."""
    length, _, message, _, _, _, key_bytes, _ = COMMAND.unpack_from(query)
    digest = blake2b(query[COMMAND.size : length], digest_size=16).hexdigest()
    return f"{message} {key_bytes} {digest}"


def failed_answer(query: memoryview, index: int, reason: str) -> bytes:
    """Return the ANSWER slot that says why a query has no result."""
    _, _, _, session, request, _, _, _ = COMMAND.unpack_from(query)
    return reply_slot(
        SlotType.ANSWER, 0, session, request, (index, 0), Status.FAILED, reason.encode()
    )
