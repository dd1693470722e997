"""Runs an operator's calls and corrections, and the calls for which a client names a caller.

A *correction* is what `leftfold set` sends: new values for some of an actor's fields or items.

Each of these requests is one transaction with the checks of any command, and its answer is the
reply. terminal_queries.py prepares them. named_callers.c repeats the common case of AskAs and
QueryAs.

A request's *attribution* says who has sent it and why, for the audit log. A correction may come
from a row of a file. The file is then tracked as a *source*, like an imported stream (imports.py),
so that each row is tried once, and a row that fails is recorded as a *dead letter*.
"""
# pyright: reportPrivateUsage=false

from decimal import Decimal
from typing import Any, cast

from attrs import define

from ...app import App
from ...errors import Rejected
from ...machine_state.state import State
from ...machine_state.streams import Source
from ...machine_state.wills import OnBehalf
from ...post import EncodedCommand, by_id
from ...protocol import wordings
from ...protocol.entry_rules import RUNNING_ENTRY
from ...protocol.rejection import reason_in
from ...protocol.slot_layout import Status
from ...schema.extreme_numbers import PLAIN, REMEDY, is_extreme_for
from ...schema.routes import Route, encode_body
from ...system_messages import operator_requests as requests
from ...system_messages.system_requests import SYSTEM, Done
from ...undeclared.serializing.codec import GraphCodec
from ..answers import OK, Answer
from ..execution import Executor
from ..transaction_executor import TransactionExecutor
from . import places
from .excerpts import Excerpt
from .places import MISSING

FORBIDDEN_BY_THE_APP = "this app forbids corrections and calls of internal commands"
CORRECTED: Answer = OK, SYSTEM, encode_body(Done(True))
SCALARS = PLAIN | {Decimal}

Write = tuple[list[Any], Any, Any]
"""One write of a correction: the labels on the way to a location, its own label, and its new value.
A *label* is a field's name, a key or an index, so `holds["h1"].cents = 5` is
`(["holds", "h1"], "cents", 5)`."""


def check_action(attribution: requests.Attribution, action: str) -> None:
    """Refuse a request whose attribution names another action. The audit log shows what the
    attribution says, so that must be true."""
    if attribution.action != action:
        raise Rejected(wordings.WRONG_ATTRIBUTION.text(RUNNING_ENTRY.rules, action=action))


@define(eq=False)
class OperatorCommands:
    """Runs one call or correction. An instance lives for one request."""

    app: App
    state: State
    executor: Executor

    def ask_as(self, request: requests.AskAs) -> Answer:
        """Run a command for a named caller, if a client may send it and its guard admits the
        caller."""
        command = by_id(request.command, self.state.ids)
        target = self.executor.commands.get(command.message_id)
        if refusal := _refusal(None if target is None else target.route, command):
            return refusal
        return self.executor.run_imported(command, self._cause(request.caller), is_trusted=False)

    def query_as(self, request: requests.QueryAs) -> Answer:
        """Run a query as this caller, if a client may send it and its guard admits the caller."""
        query = by_id(request.command, self.state.ids)
        if refusal := _refusal(self.app.queries.get(query.message_id), query):
            return refusal
        return self.executor.run_query(
            query.message_id, query.version, query.key, query.body, request.caller
        )

    def call(self, request: requests.CallAsOperator) -> Answer:
        """Run a command for an operator. Its guard applies to an operator too. A migration is
        refused, since it runs only with its upgrade."""
        command = request.command
        route = self.app.commands.get(command.message_id)
        if route in self.app.release_routes:
            route = None
        if refusal := _refusal(route, command):
            return refusal
        assert route is not None
        check_action(request.attribution, f"call {route.method.name}")
        if route.method.internal and not self.app.corrections:
            return Status.FORBIDDEN, 0, FORBIDDEN_BY_THE_APP.encode()
        cause = self._cause(request.caller)
        return self.executor.run_imported(command, cause, is_trusted=False, is_operator=True)

    def correct(self, request: requests.Correct) -> Answer:
        """Apply a correction. The row of a file is consumed in the same step, so it is tried at
        most once."""
        if not self.app.corrections:
            return Status.FORBIDDEN, 0, FORBIDDEN_BY_THE_APP.encode()
        if request.progress is None:
            return self._correct(request)
        source = self._consume(request.progress)
        try:
            answer = self._correct(request)
        except Rejected as rejected:
            source.add_dead_letter(source.position, rejected.reason)
            raise
        status, _, text = answer
        if status != OK:
            source.add_dead_letter(source.position, reason_in(text))
        return answer

    def pass_rows(self, request: requests.PassRows) -> Done:
        """Count rows that need no correction as done, whatever happens to their actors later."""
        self._consume(request.progress)
        return Done(True)

    def _consume(self, progress: requests.RowProgress) -> Source:
        """Advance the source that tracks a file of corrections past these rows. Raises Rejected
        unless they are the next ones."""
        source = self.state.streams.sources.get(progress.source)
        if not source or not source.origin or source.position != progress.previous:
            raise Rejected(requests.OUT_OF_TURN)
        source.position, source.checksum = progress.position, progress.checksum
        source.origin.digest = progress.digest
        source.taken += progress.rows
        source.set_aside += progress.skipped
        return source

    def _correct(self, request: requests.Correct) -> Answer:
        """Apply a correction. All locations are compared and all values decoded before the first is
        written."""
        actor = self.app.actor_types.get(request.type_id)
        if actor is None or actor.is_keyless or request.key not in self.state.actors[actor.id]:
            return Status.NO_SUCH_ACTOR, 0, b"this actor does not exist"
        check_action(request.attribution, f"set {actor.name}")
        executor = cast(TransactionExecutor, self.executor)
        if refusal := executor.answers.refusal_for(actor, request.key):
            return refusal
        instance = self.state.actors[actor.id][request.key]
        writes: list[Write] = []
        for change in request.changes:
            write = _scalar_write(instance, change)
            if write is None:
                # Decoding runs the app's validators, so it gets a handler's allowance of stack.
                write = executor._with_stack(_checked, actor.graph_codec, instance, change)
            writes.append(write)

        def write_all(holder: Any) -> None:
            for outer_labels, label, value in writes:
                inner = holder
                # Follow the path again inside the transaction, so that the hooks of the objects on
                # the way run too.
                for outer_label in outer_labels:
                    inner = places.read(inner, outer_label)
                places.write(inner, label, value)

        answer = executor.correct(actor, request.key, write_all)
        return CORRECTED if answer[0] == OK else answer

    def _cause(self, caller: str) -> OnBehalf:
        """Return the cause of a command that runs for this caller at the current position."""
        context = self.executor.context
        return OnBehalf.of_call(caller, context.position, context.time_ns)


def _refusal(route: Route | None, command: EncodedCommand) -> Answer | None:
    """Return the refusal of a command that has no route, or whose key has the wrong type; otherwise
    None."""
    if route is None:
        return Status.UNKNOWN_MESSAGE, 0, b"no actor takes this message from a client"
    kind = route.actor.key.__name__
    if kind != command.key_type:
        return Status.BAD_REQUEST, 0, f"the keys of {route.actor.name} are {kind}".encode()
    return None


def _scalar_write(instance: object, change: requests.Change) -> Write | None:
    """Return the write for the usual change, which is valid and sets a scalar field. Returns None
    for any other, which is left to `_checked`."""
    cls = type(instance)
    try:
        (name,) = change.path
        if type(name) is not str or change.value is None:
            return None
        field = places.scalar_fields(cls).get(name)
        if field is None:
            return None
        current = getattr(instance, name)
        if type(current) not in SCALARS or places.digest_of(current) != change.expected:
            return None
        (value,) = field.decode(change.value)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (`_checked` words the refusal)
        return None
    if type(value) is Decimal and is_extreme_for(value, [(cls, name)]):
        return None
    return [], name, value


def _checked(graph_codec: GraphCodec, instance: object, change: requests.Change) -> Write:
    """Check one change of a correction, and return the write that it stands for. Raises
    Rejected.

    `change.expected` is a digest of the value that the operator has seen, so the change is refused
    if a command has written the location since. A change without a value deletes the item, and its
    write has the value MISSING.
    """
    try:
        locations = places.follow(instance, change.path)
        *outer_labels, label = [place.label for place in locations]
        if Excerpt(graph_codec, change.path, locations).digest() != change.expected:
            raise places.NoSuchPlace
        if change.value is None:
            return outer_labels, label, MISSING
        value = locations[-1].decode(change.value)
    except MemoryError:
        raise
    except places.NoSuchPlace:
        raise Rejected("the value has changed in the meantime, so nothing was set") from None
    except Exception:  # noqa: BLE001 (a validator may raise anything)
        raise Rejected(wordings.WRONG_CORRECTION.text(RUNNING_ENTRY.rules)) from None
    if RUNNING_ENTRY.rules.values_unchanged and (field := places.field_refusing(value, locations)):
        raise Rejected(f"{field} takes no NaN, infinity or extreme Decimal: {REMEDY}")
    return outer_labels, label, value
