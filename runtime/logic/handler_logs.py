"""Links a handler's `logging` record to its position in the log.

Each record gets the attributes `leftfold_position`, `leftfold_actor`, `leftfold_key`, `leftfold_handler`
and `leftfold_caller`, for any formatter. They have a prefix because `logging` raises if `extra` repeats
an attribute. A record that would be printed goes to the supervisor with its level and fields
(protocol/log_line.py). Nothing is computed until a record is made.

There are two hooks. A record factory adds the attributes (`HandlerLogs._make`). It also *diverts*
each `logging.Handler` that would print the record: it gives it a filter (`_send`), which prints the
record in the supervisor's form instead. Unless it says *logging handler*, this file means by
*handler* a method of the app's actors.
"""

import logging
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from attrs import define, field

from ...actors.codec.json_values import STATE, encode_json, to_plain
from ...actors.machine.machine import Machine
from ...actors.protocol.plain_text import shown
from ..protocol.log_line import FIELDS_BYTES_MAX, MARK, fitted
from ..replica.running_command import APPLYING, MESSAGE, QUERYING, RUNNING
from .replay_output import ReplayOutput

NAMES = ("position", "actor", "key", "handler", "caller")
PREFIX = "leftfold_"
NOT_EXTRA = frozenset({*vars(logging.makeLogRecord({})), "message", "asctime"})
ALL_LEVELS = logging.DEBUG - 1
"""The level that `show_all_levels` sets. No app uses it, so a logger with this level must have got
it from there."""


@define(eq=False)
class HandlerLogs:
    """The logic process's side of `logging`."""

    machine: Callable[[], Machine]
    words: memoryview
    """The shared words of running_command.py."""
    replay: ReplayOutput
    speaks: Callable[[], bool]
    """Whether this replica reports on the entries that it applies now. A follower does not."""
    _diverted: set[logging.Handler] = field(factory=set[logging.Handler], init=False)

    def install(self) -> None:
        """Install the record factory. Call this once the app is imported, since the app may set a
        factory of its own."""
        logging.setLogRecordFactory(partial(self._make, logging.getLogRecordFactory()))

    def is_muted(self) -> bool:
        """Return whether the running handler or upcaster only repeats what another process has
        run."""
        is_main = threading.current_thread() is threading.main_thread()
        # No other process runs this replica's queries, or a library's own threads.
        if not is_main or self.words[RUNNING] == QUERYING:
            return False
        return self.replay.is_replaying or not self.speaks()

    def _is_in_logic(self) -> bool:
        """Return whether the caller runs within an entry or a query. The thread is checked because
        a library's own threads log too."""
        is_running = self.words[RUNNING] in (APPLYING, QUERYING)
        return is_running and threading.current_thread() is threading.main_thread()

    def _make(
        self, make: Callable[..., logging.LogRecord], *arguments: Any, **keywords: Any
    ) -> logging.LogRecord:
        record = make(*arguments, **keywords)
        origin: dict[str, object] = {}
        if self._is_in_logic() and not self.is_muted():
            with suppress(Exception):  # A log line must not change what its handler does.
                origin = self._origin()
                self._divert_printing(record.name)
        vars(record).update({PREFIX + name: origin.get(name) for name in NAMES})
        return record

    def _origin(self) -> dict[str, object]:
        """Describe the running command or query, as values for NAMES."""
        machine = self.machine()
        context, app = machine.context, machine.app
        actor = context._actor  # pyright: ignore[reportPrivateUsage]
        index, ordinal = context.position
        is_query = self.words[RUNNING] != APPLYING
        # Find the handler by the running message's id: a command, a timer, or an effect's result.
        # No handler is named for a query.
        id = 0 if is_query or actor is None else self.words[MESSAGE]
        route = app.commands.get(id) or app.timers.get(id)
        route = route or (actor and app.results.get((actor.id, id)))
        return {
            "position": str(machine.state.index) if is_query else f"{index}.{ordinal}",
            "actor": actor and actor.name,
            "key": to_plain(context.key, STATE) if actor and not actor.is_keyless else None,
            "handler": route and route.method.name,
            "caller": context.caller,
        }

    def _divert_printing(self, name: str) -> None:
        """Divert the logging handlers that print this logger's records. Handlers may be added at
        any time: the first `logging.warning` adds one itself."""
        logger = logging.getLogger(name)
        handlers: list[Any] = [logging.lastResort]
        while logger is not None:
            handlers += logger.handlers
            logger = logger.parent
        for handler in handlers:
            is_plain = handler is logging.lastResort or handler.__class__ is logging.StreamHandler
            is_printing = is_plain and getattr(handler, "stream", None) in (sys.stdout, sys.stderr)
            if handler is not None and is_printing and handler not in self._diverted:
                self._diverted.add(handler)
                handler.addFilter(partial(_send, handler))


def show_all_levels() -> None:
    """Print the records below WARNING too, unless the app has configured logging.

    Other processes leave these levels off, and never build the records. So a faulty logging call at
    these levels must not fail its handler here, or every replay would give a different result.
    """
    if logging.root.handlers or logging.root.level != logging.WARNING:
        return

    def log(logger: logging.Logger, level: int, *arguments: Any, **keywords: Any) -> None:
        keywords["stacklevel"] = keywords.get("stacklevel", 1) + 1
        if level >= logging.WARNING or logger.getEffectiveLevel() != ALL_LEVELS:
            return original_log(logger, level, *arguments, **keywords)
        try:
            return original_log(logger, level, *arguments, **keywords)
        except Exception as error:  # noqa: BLE001 (the application's arguments)
            print(
                f"This call of `logging` fails wherever its level is on: {error}", file=sys.stderr
            )

    original_log: Callable[..., None] = vars(logging.Logger)["_log"]
    setattr(logging.Logger, "_log", log)  # noqa: B010 (a type checker refuses the assignment)
    logging.root.setLevel(ALL_LEVELS)
    if logging.lastResort is not None:
        logging.lastResort.setLevel(ALL_LEVELS)


def _send(handler: logging.Handler, record: logging.LogRecord) -> bool:
    """Print a record from one of the app's handlers, in the form that the supervisor reads.

    This is a filter of the logging handler `handler`. It returns False once it has printed the
    record. For any other record, or after a failure, it returns True, and `logging` prints as
    usual.
    """
    values = vars(record)
    if values.get(f"{PREFIX}position") is None:
        return True
    try:
        extra = {
            name: value
            for name, value in values.items()
            if name not in NOT_EXTRA and not name.startswith(PREFIX)
        }
        details = {"level": record.levelname, "logger": record.name, "fields": extra}
        origin = {name: values[PREFIX + name] for name in NAMES}
        sys.stderr.write(_packed(handler.format(record), details | origin))
    except Exception:  # noqa: BLE001 (the application's formatter or values)
        return True
    return False


def _packed(text: str, details: dict[str, Any]) -> str:
    """Return the line to print. Extra fields that are too large together are shortened."""
    fields = details["fields"]
    if len(encode_json(fields)) > FIELDS_BYTES_MAX:
        fields = {name: shown(value) for name, value in fields.items()}
    record = details | {"line": fitted(text), "fields": fields}
    return f"{MARK}{encode_json(record).decode()}\n"
