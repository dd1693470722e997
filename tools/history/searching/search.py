"""Find the first command after which a condition holds.

The search watches the machine from inside an entry: the machine reports each command before it runs
it, so at that moment all earlier commands are finished, and the expression sees their state.
Commands that reach no handler (session openings, retries, refusals) are checked too. Every timer is
checked as the command of its ordinal, without a message or a reply.

The condition is a Python expression (condition.py). It *scans* if it looks through many actors,
which is too slow to do after every command. A position is (index of the entry, ordinal of the
command in it).

`find_first` searches for `--until`, and `find_broken` for `--invariants`. Each may first narrow the
range (narrowing.py). `_search` then replays it, while a `Search` evaluates the condition. A search
ends at the entry `index`, or within that entry if an `ordinal` is given.
"""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import Any

from attrs import define, field

from ....actors import App
from ....actors.invariants import BrokenInvariant, Invariants
from ....actors.machine.machine import Machine, Outputs
from ....actors.machine.requests.system import inner_command
from ....actors.machine_state.state import State
from ....actors.protocol.rejection import reason_in
from ....actors.protocol.slot_layout import COMMAND, REPLY, EntryKind, SlotType, Status
from ....actors.snapshot.reader import LoadBuild
from ....runtime.errors import OperatorError
from ....runtime.protocol.slots import EntryHeader, slots_of
from ...terminal.progress_bar import progress
from ..fold import apply, entries_between, fold, with_watch
from ..log_reader import History
from ..outputs import ANSWERED
from .condition import MESSAGE_NAMES, REPLY_NAMES, Condition, namespace
from .narrowing import narrow

Position = tuple[int, int]
NO_VALUES: dict[str, Any] = dict.fromkeys(MESSAGE_NAMES | REPLY_NAMES)
"""None for each name that describes a command. It clears the previous command's values."""


class Found(Exception):
    """Raised to stop the replay inside an entry."""


class NoMatch(OperatorError):
    """Every command was checked, and none matches."""


def find_first(
    history: History,
    app: App,
    condition: Condition,
    first: Position,
    index: int,
    ordinal: int | None,
    load: LoadBuild | None = None,
    exact: bool = True,
) -> Position:
    """Find the first command from `first` up to index.ordinal after which the condition holds.

    Unless `exact`, a condition that scans the state is narrowed down first (narrowing.py). If it
    holds at none of those checks, every command is checked. Raises NoMatch or OperatorError.
    """
    if condition.scans:

        def holds(machine: Machine) -> bool:
            names = namespace(machine.app, machine.state)
            return condition.holds(names, (machine.state.index, 0))

        last = index if ordinal is None else index - 1
        first_index, _ = first
        span = narrow(history, app, holds, first_index, last, load, exact)
        if span is not None:
            span_first, _ = span
            first = max(first, (span_first, 0))
        condition.evaluated = condition.failed = 0  # Only the checks of single commands count.
    search = Search(condition, first)
    start_index = _search(search, history, app, index, ordinal, load)
    if search.found is None:
        # A condition that has raised every time is a mistake, and not a search without a match.
        is_unusable = condition.failed and condition.failed == condition.evaluated
        error_class = OperatorError if is_unusable else NoMatch
        searched_from = max(first, (start_index + 1, 0))
        message = _no_match_message(condition, searched_from, index, ordinal)
        raise error_class(message + condition.hint(search.machine.app))
    return search.found


def _search(
    search: Search,
    history: History,
    app: App,
    index: int,
    ordinal: int | None,
    load: LoadBuild | None,
) -> int:
    """Check every command until one matches. Returns the index after which the search began."""
    start_index = max(history.earliest or 0, search.first[0] - 1)
    # A *watch* is the function that a machine calls before each command. It slows the machine down,
    # so the entries before the search are replayed without one.
    unwatched = fold(history, app, start_index, load=load)
    machine = with_watch(unwatched, search.before, history.skips, load)
    search.use(machine)
    outputs = Outputs()
    with progress("searching", index - start_index, "entries") as advance:
        for entry, body in entries_between(history, start_index + 1, index, ordinal):
            outputs.egress.clear()
            search.begin_entry(entry, body)
            try:
                apply(machine, entry, body, outputs)
                search.end_entry()
            except Found:
                break
            advance(entry.index - start_index)
    machine.warn()
    return start_index


def find_broken(
    history: History,
    app: App,
    first: Position,
    index: int,
    ordinal: int | None,
    load: LoadBuild | None = None,
    exact: bool = True,
) -> tuple[Position, BrokenInvariant]:
    """Find the first command after which an invariant of the active build is broken, and how it is
    broken.

    Unless `exact`, it is narrowed down as in `find_first`. Raises NoMatch if there is none, and
    OperatorError if one is broken where the search begins.
    """
    invariants_by_app: dict[App, Invariants] = {}
    violations: list[BrokenInvariant] = []

    def is_broken(machine: Machine) -> bool:
        """Check the invariants, and leave the first broken one, if any, in `violations`."""
        if machine.app not in invariants_by_app:
            invariants_by_app[machine.app] = Invariants(machine.app)
        invariants = invariants_by_app[machine.app]
        violations[:] = islice(invariants.broken(machine.state, machine.read), 1)
        return bool(violations)

    start_index = max(history.earliest or 0, first[0] - 1)
    if start_index:
        start = fold(history, app, start_index, load=load)
        if is_broken(start):
            start.warn()
            raise OperatorError(
                f"Before entry {start_index + 1}, where the search begins, {violations[0]}. The "
                "command that caused it is older: search from an earlier position, or in a backup."
            )
    if span := narrow(history, app, is_broken, start_index + 1, index, load, exact):
        span_first, _ = span
        first = max(first, (span_first, 0))
    condition = Condition("--invariants", frozenset(), compile("broken()", "--invariants", "eval"))
    search = Search(condition, first, is_broken)
    _search(search, history, app, index, ordinal, load)
    if search.found is not None:
        return search.found, violations[0]
    if not any(invariants_by_app.values()):
        raise OperatorError("The app has no invariants: mark a function with @invariant.")
    raise NoMatch(f"No invariant is broken from entry {start_index + 1} to {index}.")


def _no_match_message(
    condition: Condition, first: Position, index: int, ordinal: int | None
) -> str:
    last = f"{index}" if ordinal is None else f"{index}.{ordinal}"
    where = f"from {first[0]}.{first[1]} to {last}"
    if condition.failed and condition.failed == condition.evaluated:
        return (
            f"--until {condition.text!r} could not be evaluated at any of the {condition.failed} "
            f"commands {where}; the first failure was {condition.first_failure}."
        )
    failed = ""
    if condition.failed:
        failed = (
            f" It could not be evaluated at {condition.failed} of them; the first failure was "
            f"{condition.first_failure}."
        )
    return (
        f"--until {condition.text!r} holds at none of the {condition.evaluated} commands {where}."
        + failed
    )


@define
class Search:
    """Evaluates the condition after each command of the entry that is being applied."""

    condition: Condition
    first: Position
    is_broken: Callable[[Machine], bool] | None = None
    """A test of the machine, which the condition can call as `broken()`."""
    found: Position | None = field(default=None, init=False)
    machine: Machine = field(init=False)
    _state: State = field(init=False)
    """The state to which `names` are bound. An upgrade gives the machine another one."""
    names: dict[str, Any] = field(factory=dict[str, Any], init=False)
    """The variables that the condition sees."""
    entry: EntryHeader = field(init=False)
    slots: list[tuple[int, int, memoryview]] = field(
        factory=list[tuple[int, int, memoryview]], init=False
    )
    """The (type, tag, bytes) of each slot of the entry, by ordinal. It is empty unless the entry
    holds commands.
    """
    _next: int = field(default=0, init=False)
    """The ordinal that is evaluated next."""
    _timer: int | None = field(default=None, init=False)
    """The ordinal of the timer that is running, which is evaluated once it has finished."""
    _uses_command: bool = field(default=False, init=False)
    """Whether the expression uses more of a command than its position."""
    _answers: Iterator[bytes] = field(factory=lambda: iter(()), init=False)
    """The replies in this entry that have not been looked at yet."""

    def __attrs_post_init__(self) -> None:
        self._uses_command = bool(self.condition.uses & (MESSAGE_NAMES | REPLY_NAMES))

    def use(self, machine: Machine) -> None:
        """Bind the names to this machine's app and state, which an upgrade replaces."""
        self.machine, self._state = machine, machine.state
        self.names = namespace(machine.app, machine.state)
        if self.is_broken is not None:
            self.names["broken"] = partial(self.is_broken, machine)

    def begin_entry(self, entry: EntryHeader, body: memoryview) -> None:
        """Prepare for the entry that is applied next."""
        if self.machine.state is not self._state:
            self.use(self.machine)
        self.entry, self._next, self._timer = entry, 0, None
        self.slots = list(slots_of(body)) if entry.kind == EntryKind.COMMANDS else []
        self._answers = self._new_answers()

    def before(self, ordinal: int) -> None:
        """Evaluate the condition for all commands or timers before this ordinal. The machine calls
        this just before that ordinal runs, so the earlier ones are finished."""
        if self.slots:
            self._evaluate_up_to(ordinal)
        else:
            self._evaluate_timer()
            self._timer = ordinal

    def end_entry(self) -> None:
        """Evaluate the condition for the rest of the entry, which has been applied."""
        self._evaluate_up_to(len(self.slots))
        self._evaluate_timer()
        if self.is_broken is not None and self.machine.state is not self._state:
            self._evaluate(0, {})  # An upgrade has replaced the state.

    def _evaluate_up_to(self, ordinal: int) -> None:
        while self._next < ordinal:
            finished = self._next
            self._next += 1
            self._evaluate(finished, self._command_names(finished))

    def _evaluate_timer(self) -> None:
        if self._timer is not None:
            self._evaluate(self._timer, {})

    def _evaluate(self, ordinal: int, command_values: dict[str, Any]) -> None:
        """Raise Found if the condition holds now, after the command or timer with this ordinal."""
        index = self.entry.index
        if (index, ordinal) < self.first:
            return
        names = self.names
        names["index"], names["ordinal"], names["time_ns"] = index, ordinal, self.entry.time_ns
        if self._uses_command:
            names.update(NO_VALUES)
            names.update(command_values)
        if self.condition.holds(names, (index, ordinal)):
            self.found = (index, ordinal)
            raise Found

    def _command_names(self, ordinal: int) -> dict[str, Any]:
        """Return one command's values for the names that the condition uses."""
        kind, tag, slot = self.slots[ordinal]
        names: dict[str, Any] = {}
        if not self._uses_command:
            return names
        if self.condition.uses & MESSAGE_NAMES and kind == SlotType.COMMAND:
            names |= self._message_names(tag, slot)
        if self.condition.uses & REPLY_NAMES and kind in ANSWERED:
            names |= self._reply_names(next(self._answers))
        return names

    def _message_names(self, message_id: int, slot: memoryview) -> dict[str, Any]:
        *_, key_bytes, version = COMMAND.unpack_from(slot)
        body_at = COMMAND.size + key_bytes
        encoded_key, body = bytes(slot[COMMAND.size : body_at]), bytes(slot[body_at:])
        # A request of leftfold's own, such as an import, may wrap the app's command.
        if inner := inner_command(message_id, version, body, self.machine.state.ids):
            message_id, version, encoded_key, body = (
                inner.message_id,
                inner.version,
                inner.key,
                inner.body,
            )
        route = self.machine.app.commands.get(message_id)
        if route is None:
            return {}
        try:
            key = self.machine.app.decode_key(route.actor.id, encoded_key)
            message = self.machine.app.decode(message_id, body, version)
        except Exception:  # noqa: BLE001 - the machine answers BAD_REQUEST; there is no message.
            return {"actor": route.actor.name}
        if route.actor.is_keyless:
            return {"message": message}
        return {"actor": route.actor.name, "key": key, "message": message}

    def _reply_names(self, slot: bytes) -> dict[str, Any]:
        length, _, tag, _, _, _, _, status, version = REPLY.unpack_from(slot)
        content = slot[REPLY.size : length]
        if status == Status.OK:
            return {"status": "OK", "reply": self.machine.app.decode(tag, content, version)}
        return {"status": Status(status).name, "reason": reason_in(content)}

    def _new_answers(self) -> Iterator[bytes]:
        """Yield the replies of the entry in order, one for each command, while the machine is still
        writing them."""
        at = 0
        while True:
            slot = self.machine.unfinished[at]
            at += 1
            if slot[4] == SlotType.REPLY:  # A slot's type follows the four bytes of its length.
                yield bytes(self.machine.failures.explain(slot))
