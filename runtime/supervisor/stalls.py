"""Detects a command or a query that hangs, and a query that has crashed logic.

*Logic* is the process that runs the app's handlers. It writes what it is running into shared
memory, which the supervising process polls here. A *budget* is the time that a handler may take. A
*build* is one version of the app's code, and a *slice* is one short step of the work that logic
does ahead of a switch to a new build. The *gateway* is the process that talks to clients.

    a command   after its budget, its stack is reported; after STUCK_BUDGETS the replica counts as
                stuck, until the command ends or an operator skips it
    a query     after the same time, its stack is reported; after its own budget it is interrupted
                (runtime/logic/query_guard.py); if it ignores that for as long again, as compiled
                code does, logic is killed
    a slice     of the preparation for a new build (runtime/logic/preparer.py) is interrupted like a
                query, when a command would count as stuck

A query that has crashed logic is answered with an error before the gateway is stopped. Otherwise its
client would send it to the next leader. Later logic processes refuse it.

A switch to a new build converts the state, and then runs the app's *migrations*. Both count as
commands here, and `_is_upgrade` tells them from ordinary ones.

The *details* of what is running are a dict: the `index` and `ordinal` of its position in the log,
the id and the `name` of its `message`, and at most one of the keys `is_preparation`, `is_migration`
and `is_build_change`.
"""

import signal
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

from attrs import define, field

from ...actors.protocol.slot_layout import COMMAND
from ..replica import shared_memory
from ..replica.config import ReplicaConfig
from ..replica.reporting import reporting
from ..replica.running_command import (
    INDEX,
    OVERDUE,
    PREPARATION,
    RunningCommand,
    failed_answer,
    fingerprint,
)
from ..replica.topology import LOGIC

STUCK_BUDGETS = 5
STEP_S_MAX = 0.5
"""A longer time between two polls is not counted: the whole machine may have stalled."""
SUSPECT_S = 0.5
"""SIGKILL comes from outside the process. A query is blamed for it only if the query has run this
long, and so may have used up the memory."""
CRASHED_QUERIES_MAX = 256
IGNORED_MS_MIN = 1_000
"""The least time that a query gets to react to an interrupt, before logic is killed."""
STACK_S = 1.0
"""How long to wait for logic to write its stack."""
STACK_POLL_S = 0.02
TAKEN_S = 2.0
"""How long the gateway gets to read the answer to a crashed query from its ring."""
SENT_S = 0.2
"""How long the gateway gets to send an answer that it has read."""
KEY_SHOWN_MAX = 64
SLICE = "A step of the preparation for the new build"
BUILD_CHANGE = "the conversion of the state for another build"


@define(eq=False)
class Stalls:
    """Watches what the logic processes of one replica are running."""

    config: ReplicaConfig
    running: RunningCommand
    observer: Callable[[str, dict[str, Any]], None]
    names: dict[str, str] = field(factory=dict[str, str], init=False)
    """The names of the active build's messages, by id."""
    migrations: dict[str, str] = field(factory=dict[str, str], init=False)
    """The names of the migrations that logic has begun last, by message id."""
    migration: dict[str, Any] | None = field(default=None, init=False)
    """The migration that is running, with the wall-clock time at which it was first seen."""
    stuck: dict[str, Any] | None = field(default=None, init=False)
    """The command that keeps the replica from serving."""
    crashed_queries: deque[str] = field(
        factory=lambda: deque[str](maxlen=CRASHED_QUERIES_MAX), init=False
    )
    """The fingerprints of the queries that have crashed logic, and PREPARATION if a slice has."""
    _seen: tuple[tuple[int, int] | None, int] = field(default=(None, 0), init=False)
    """What logic was running at the last poll: its position in the log, or None if nothing, and the
    number of the query or slice, which is 0 for a command."""
    _polled_s: float = field(default=0.0, init=False)
    _running_s: float = field(default=0.0, init=False)
    """How long logic has been running that."""
    _interrupted_ms: float = field(default=0.0, init=False)
    """How long the running query had run at its first interrupt, or 0."""
    _has_stack: bool = field(default=False, init=False)
    """Whether the stack of what logic is running has been reported."""

    def poll(self, now_s: float, send_signal: Callable[[int], None], *, served: bool) -> None:
        """Check what logic is running, and act if it has run for too long. Call this several times
        a second.

        `send_signal` signals the logic process. `served` says whether the replica has become ready
        since its processes were last started.
        """
        config, running = self.config, self.running
        position = running.running()
        number = running.interruptible_number()
        seen = position, number
        self._running_s += min(now_s - self._polled_s, STEP_S_MAX)
        self._polled_s = now_s
        self._follow_migration(served=served)
        if seen != self._seen or position is None:
            # Logic has moved on, or is idle: start timing anew.
            self._seen = seen
            self._running_s = 0.0
            self._has_stack = False
            self.stuck = None
            self._interrupted_ms = 0.0
            return
        running_ms = self._running_s * 1e3
        stuck_ms = STUCK_BUDGETS * config.handler_budget_ms
        budget_ms = stuck_ms if running.is_preparing() else config.query_budget_ms
        # The stack is reported first, and once. After that, a query or a slice, which has a
        # `number`, is interrupted. A command has none, and can only be reported as stuck.
        if running_ms >= config.handler_budget_ms and not self._has_stack:
            self._has_stack = True
            with reporting("The stack of a slow handler", self._warn):
                self._report_stack(send_signal, replaying=not served)
        elif number and running_ms >= budget_ms:
            self._interrupt(number, running_ms, budget_ms, send_signal)
        elif not number and running_ms >= stuck_ms:
            self.stuck = self.stuck or self._report_stuck(served=served)

    def details(self) -> dict[str, Any]:
        """Describe what logic is running, with the name of its message."""
        details = self.running.details()
        if self.running.is_preparing():
            return details | {"name": None, "is_preparation": True}
        if migration := self.migrations.get(str(details["message"])):
            return details | {"name": migration, "is_migration": True}
        if self.running.is_changing_build():
            return details | {"name": None, "is_build_change": True}
        return details | {"name": self.names.get(str(details["message"]))}

    def _follow_migration(self, *, served: bool) -> None:
        """Keep `migration` up to date, for the replica's status."""
        details = self.details() if self.migrations and self.running.applying() else {}
        if "is_migration" not in details:
            self.migration = None
        elif self.migration is None or self.migration["name"] != details["name"]:
            remedy = self._remedy(details, served=served)
            self.migration = details | {"started_s": time.time(), "remedy": remedy}

    def _warn(self, sentence: str) -> None:
        self.observer("warning", {"sentence": sentence})

    def _report_stack(self, send_signal: Callable[[int], None], *, replaying: bool) -> None:
        """Report logic's stack. On SIGUSR1, faulthandler writes it while the handler continues."""
        details = self.details() | {"query": bool(self.running.query_number())}
        stack = self.config.directory / "overrun.txt"
        size = stack.stat().st_size if stack.exists() else 0
        send_signal(signal.SIGUSR1)
        details |= {"budget_ms": self.config.handler_budget_ms, "replaying": replaying}
        self.observer("overrun", details | {"stack": _read_stack(stack, size)})

    def _report_stuck(self, *, served: bool) -> dict[str, Any]:
        """Warn that the running command keeps the replica from serving. Return its details, along
        with that warning."""
        details = self.details()
        remedy = self._remedy(details, served=served)
        what = f"Stuck in {position_name(details)}"
        if _is_upgrade(details):  # With many actors, an upgrade is expected to take a while.
            name = message_name(details)
            what = f"{name[0].upper()}{name[1:]} has run for {self._running_s:.0f} s"
        message = f"{what}: no client is served until it ends. If it never will, {remedy}."
        self._warn(message)
        return details | {"sentence": message}

    def _remedy(self, details: dict[str, Any], *, served: bool) -> str:
        """Return the advice that tells an operator how to end a command or upgrade that hangs."""
        where = f"{details['index']}.{details['ordinal']}"
        if served or self.config.peer_address:
            verb = "aborts" if _is_upgrade(details) else "skips"
            remedy = f"`leftfold skip {where} --dir {self.config.directory}` {verb} it"
        else:  # A replica without peers takes no requests before it is ready.
            remedy = f"stop the replica, and start it with --skip {where}"
        if "is_migration" in details:
            remedy += "; the old build then serves until `leftfold upgrade --now`"
        return remedy

    def _interrupt(
        self, number: int, running_ms: float, budget_ms: int, send_signal: Callable[[int], None]
    ) -> None:
        """Interrupt the running query or slice, or kill logic if it has ignored the interrupt."""
        if not self._interrupted_ms:
            self._interrupted_ms = running_ms
            # Name the query or slice, since logic may be running another when the signal arrives.
            self.running.words[OVERDUE] = number
            what = SLICE if self.running.is_preparing() else self._query()
            self._warn(f"{what} has run for more than {budget_ms} ms, and is interrupted.")
        is_ignored = running_ms >= self._interrupted_ms + max(budget_ms, IGNORED_MS_MIN)
        send_signal(signal.SIGKILL if is_ignored else signal.SIGUSR2)

    def _query(self) -> str:
        """Name the running query by its key and message, for a warning."""
        query = self.running.query
        # `query` has the query's bytes: a header, whose seventh field is the key's length, and then
        # the key.
        key_bytes = min(COMMAND.unpack_from(query)[6], KEY_SHOWN_MAX)
        key = bytes(query[COMMAND.size : COMMAND.size + key_bytes])
        text = key.decode(errors="replace")
        label = repr(text) if text.isprintable() and "\ufffd" not in text else key.hex()
        return f"The query for key {label} ({message_name(self.details())})"

    def logic_died(self, status: int, memory: shared_memory.SharedMemory, generation: int) -> None:
        """If a query or a slice has crashed logic, report it and remember it. A query is also
        answered with an error."""
        running = self.running
        number = running.interruptible_number()
        _, number_at_last_poll = self._seen
        has_run_long = number_at_last_poll == number and self._running_s >= SUSPECT_S
        if not number or (status == -signal.SIGKILL and not has_run_long):
            return
        if running.is_preparing():
            self.crashed_queries.append(PREPARATION)
            self._warn(f"{SLICE} has ended the logic process, and is not tried again.")
            return
        self.crashed_queries.append(fingerprint(running.query))
        warning = (
            f"{self._query()} has crashed the logic process. It is answered with an error, and this "
            "replica refuses it until its next start."
        )
        self._warn(warning)
        # Answer the query in logic's stead, on `egress`, the queue in shared memory from logic to
        # the gateway. That queue allows only one writer, but logic is gone.
        attachment = memory.attach(LOGIC, generation)
        reason = "the query has crashed the replica's logic process"
        egress = attachment.producers["egress"]
        egress.write(failed_answer(running.query, running.words[INDEX], reason))
        # Wait until the gateway has emptied the queue, and then give it time to send the answer.
        deadline = time.monotonic() + TAKEN_S
        while egress.free() < egress.capacity and time.monotonic() < deadline:
            time.sleep(0.01)
        attachment.close()
        time.sleep(SENT_S)

    def reset(self) -> None:
        """Forget what was running, because a new logic process starts."""
        self.running.clear()
        self._seen = None, 0
        self.stuck = self.migration = None
        self.migrations = {}


def _is_upgrade(details: dict[str, Any]) -> bool:
    return "is_migration" in details or "is_build_change" in details


def position_name(details: dict[str, Any]) -> str:
    """Name a running command, migration or change of build, in human-readable form."""
    if _is_upgrade(details):
        return message_name(details)
    return f"the command at {details['index']}.{details['ordinal']} ({message_name(details)})"


def message_name(details: dict[str, Any]) -> str:
    """Name the message of a command or query, in human-readable form."""
    name = details.get("name")
    if "is_migration" in details:
        return f"the migration {name}"
    if "is_build_change" in details:
        return BUILD_CHANGE
    return f"{name + ', ' if name else ''}message {details['message']}"


def _read_stack(path: Path, offset: int) -> str:
    """Return the stack that is being written at `offset`.

    faulthandler writes it in many small pieces and does not mark its end. So this waits until the
    text ends with a whole frame and has stopped growing. If logic is preempted between two frames,
    only outer frames are missing.
    """
    deadline = time.monotonic() + STACK_S
    text = ""
    while time.monotonic() < deadline:
        time.sleep(STACK_POLL_S)
        before = text
        text = path.read_text()[offset:] if path.exists() else ""
        if text == before and text.endswith("\n") and '  File "' in text:
            break
    return text
