"""`leftfold log`: a replica's log as JSON lines, one per command. See log_stat.py for `log stat`.

The output is meant for pipes: jq, `head`, a file. Each command is decoded by the build that was
active (history/builds.py), or by the app that --app names. If neither can be imported, commands are
shown as numbers and hex, and the exit code is 1.

A *position* is INDEX.ORDINAL: the index of a log entry, and the number of a command within that
entry. An ordinal of None stands for the whole entry. A *decoder* is the app of one build.
"""

import difflib
import shlex
import sys
from math import inf
from pathlib import Path
from typing import Annotated

import msgspec
from attrs import define, field
from cyclopts import App as Commands
from cyclopts import Parameter

from ...actors import App
from ...actors.protocol.plain_text import json_for_terminals
from ...actors.protocol.slot_layout import EntryKind
from ...actors.system_messages.system_requests import REQUESTS
from ...runtime.errors import OperatorError
from ..history.builds import Builds
from ..history.cluster_log import choose_replica
from ..history.decoding import KINDS, NOT_DECODED, Line, decoders_of, lines_of
from ..history.log_position import parse_position
from ..history.log_reader import BEGINNING, open_history
from .log_stat import stat


def log(
    directory: Path | None = None,
    /,
    *,
    from_: Annotated[str | None, Parameter(name="--from")] = None,
    to: str | None = None,
    type: str | None = None,
    app: str | None = None,
    raw: bool = False,
) -> None:
    """Print a replica's log as JSON lines, one for each command.

    The replica may be running; nothing is written to its directory.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`.
        Default: the project's.
    from_
        The first position to print: INDEX or INDEX.ORDINAL.
    to
        The last position to print: INDEX or INDEX.ORDINAL.
    type
        Filter by method (Account.deposit), message class, message id or entry kind. The kinds are
        open, close, time, term_start, upgrade, skip.
    app
        Decode all commands with this app, as module:attribute. Default: the build that was active
        at each entry.
    raw
        Print commands as numbers and hex, which needs no app.
    """
    directory = choose_replica(directory)
    history = open_history(directory, parse_position(from_)[0] if from_ else BEGINNING)
    first, first_ordinal = parse_position(from_) if from_ else (history.first, None)
    last, last_ordinal = parse_position(to) if to else (history.last, None)
    if from_ and to:
        # Without an ordinal, --from means the start of its entry, and --to the end of its entry.
        start = first, first_ordinal or 0
        end = last, inf if last_ordinal is None else last_ordinal
        if start > end:
            raise OperatorError(f"--from {from_} is after --to {to}: swap them.")
    history.require_from(first if from_ else None, history.first)
    decoders = None if raw else decoders_of(history, app, first, last)
    type_filter = TypeFilter(type)
    type_filter.check(decoders)
    encode = msgspec.json.Encoder().encode
    output, is_empty = sys.stdout.buffer, True
    # `is_decoded` stays true only if the builds were not guessed, and every entry of commands has a
    # decoder. Otherwise all lines are still printed, but the command then fails.
    is_decoded = decoders is None or not decoders.is_guessed
    for entry, body in history.entries(first, last):
        decoder = None if decoders is None else decoders.at(entry.index)
        if decoder is None and entry.kind == EntryKind.COMMANDS:
            is_decoded = False
        for line in lines_of(entry, body, decoder):
            ordinal = line.get("ordinal", 0)
            if entry.index == first and first_ordinal is not None and ordinal < first_ordinal:
                continue
            if entry.index == last and last_ordinal is not None and ordinal > last_ordinal:
                continue
            if type_filter.matches(line, decoder):
                output.write(json_for_terminals(encode(line)) + b"\n")
                is_empty = False
    output.flush()
    if not (is_decoded or raw):
        raise OperatorError(NOT_DECODED)
    if is_empty and type and decoders and (reason := _why_absent(type, decoders, directory)):
        print(f"leftfold: {reason}", file=sys.stderr)


def _why_absent(name: str, builds: Builds, directory: Path) -> str:
    """Why the log holds no message of this name or number; empty if it could."""
    if name not in KINDS:
        for app in builds.apps():
            for id, message in app.messages.items():
                if name in (message.__name__, str(id)):
                    return _why_not_logged(app, id, directory)
    return ""


def _why_not_logged(app: App, id: int, directory: Path) -> str:
    """Explain why the log never holds the message with this id, or return "" if it can."""
    name = app.messages[id].__name__

    def sql(table: str) -> str:
        statement = f"select * from {table} where message = '{name}'"
        return f'`leftfold sql --dir {shlex.quote(str(directory))} "{statement}"`'

    if id in app.commands:
        if not app.commands[id].method.internal:
            return ""
        return f"{name} is internal, and calls between actors are not in the log."
    if id in app.queries:
        return f"{name} is a query, and queries are not in the log."
    if id in app.timers:
        return (
            f"{name} is a timer, and the log holds only the time that fires it. To list its runs, "
            f"use {sql('commands')}."
        )
    if any(
        id == sent and route.method.kind == "on_result" for (_, sent), route in app.results.items()
    ):
        return (
            f"{name} is an effect, and the log holds only the workers' answers (--type "
            f"FinishEffect). To list it with its results, use {sql('commands')}."
        )
    if any(id in actor.emits.values() for actor in app.actor_types.values()):
        return f"{name} is an event, and events are not in the log. Use {sql('events')}."
    return f"{name} is not a command of the app, so it is not in the log. Use `leftfold sql`."


@define
class TypeFilter:
    """Selects the lines that --type asks for. A class's number may differ between builds."""

    name: str | None
    _app: App | None = field(default=None, init=False)
    """The build in which `name` was last looked up. `_numbers` and `_names` are the message ids and
    the class names that match in that build."""
    _numbers: set[int] = field(factory=set[int], init=False)
    _names: set[str] = field(factory=set[str], init=False)

    def __attrs_post_init__(self) -> None:
        self._resolve(None)

    def matches(self, line: Line, app: App | None) -> bool:
        """Whether to print this line, which the app has decoded."""
        if self.name is None:
            return True
        if self.name in KINDS:
            return self.name == line["kind"]
        if app is not self._app:
            self._resolve(app)
        return line.get("message_id") in self._numbers or line.get("message") in self._names

    def _resolve(self, app: App | None) -> None:
        """Look up which message ids and class names match `name` in this build."""
        self._app = app
        name = self.name or ""
        messages = {} if app is None else app.messages
        self._numbers = {id for id, message in messages.items() if message.__name__ == name}
        if name.isdecimal():
            self._numbers = {int(name)}
        self._names = {name, *(messages[id].__name__ for id in self._numbers if id in messages)}

    def check(self, builds: Builds | None) -> None:
        """Raise OperatorError if no build of the log has this message."""
        name = self.name
        if name is None or name in KINDS or name.isdecimal():
            return
        if builds is None:
            raise OperatorError(
                f"{name} is unknown without the app: name the app with --app, or give the "
                "message's number."
            )
        if any(cls.__name__ == name for cls in REQUESTS.values()):  # One of leftfold's own.
            return
        known = set(KINDS)
        for app in builds.apps():
            if any(message.__name__ == name for message in app.messages.values()):
                return
            known |= {route.message.__name__ for route in app.commands.values()}
        close = difflib.get_close_matches(name, sorted(known), 1)
        remedy = f"did you mean {close[0]}?" if close else f"it has {', '.join(sorted(known))}."
        raise OperatorError(f"The log has no type {name}: {remedy}")


logs = Commands(name="log")
logs.default(log)
logs.command(stat)
