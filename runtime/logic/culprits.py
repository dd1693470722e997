"""Finds the actor that caused a difference between replicas, for the leader's consensus.

Consensus knows the position at which the outputs or the states of two replicas differ
(runtime/consensus/divergence/settlement.py). Logic knows which actor that is, and answers with the
next entry of the log: a QUARANTINE that names the actor, or a CHECK of a smaller group of actors.

A *position* is the index of an entry and an *ordinal*, which numbers the commands or timers within
that entry. A *route* links a message class to the actor class and the method that handle it.
"""

from ...actors.app import App
from ...actors.determinism.handler_code import suspicion
from ...actors.machine.machine import Machine
from ...actors.machine.quarantines import QuarantineRecord
from ...actors.machine.requests.system import inner_command
from ...actors.machine_state.state import Quarantine
from ...actors.protocol.failure import Code
from ...actors.protocol.slot_layout import COMMAND, EntryKind
from ...actors.schema.routes import Route
from ..protocol.digests import AskCulprit, Difference
from .digest_child import DigestChild
from .recent_outputs import RecentOutputs

NO_CULPRIT = EntryKind.QUARANTINE, QuarantineRecord().encode()
"""The entry to propose if the source of a difference is unknown. It restarts the comparison at the
next entry."""

Entry = tuple[EntryKind, bytes]
"""The kind and the body of an entry to propose."""
HINTS_MAX = 3


def entry_for(
    request: AskCulprit, machine: Machine, recent: RecentOutputs, checked: DigestChild
) -> Entry:
    """Return the entry that the leader must propose to settle a difference.

    `request` says where the replicas differ. For a difference of outputs, the culprit is the actor
    of the command or timer at that position.
    """
    if request.difference == Difference.OF_STATE:
        return _in_table(request, machine, checked)
    if request.difference == Difference.UNKNOWN:
        return NO_CULPRIT
    # The outputs differ. A job's step, an effect's result or an imported command does not name its
    # actor in the log, so the machine remembers those.
    if actor := machine.actor_behind(request.index, request.ordinal):
        return _quarantine(request, *actor)
    if request.command:
        _, _, message_id, _, _, _, key_bytes, version = COMMAND.unpack_from(request.command)
        body = request.command[COMMAND.size + key_bytes :]
        # The app's command may be wrapped in a system request.
        if inner := inner_command(message_id, version, body, machine.state.ids):
            return _quarantine(request, machine.app.commands.get(inner.message_id), inner.key)
        key = request.command[COMMAND.size : COMMAND.size + key_bytes]
        return _quarantine(request, machine.app.commands.get(message_id), key)
    # Without a command, the entry has fired timers.
    timers = recent.timers(request.index)
    if request.ordinal >= len(timers):
        return NO_CULPRIT
    timer = timers[request.ordinal]
    return _quarantine(request, machine.app.timers.get(timer.message_id), timer.key)


def _quarantine(request: AskCulprit, route: Route | None, key: bytes) -> Entry:
    """Return the entry that quarantines the actor of a command or a timer whose outputs differ."""
    if route is None:
        return NO_CULPRIT
    method = route.method
    where = suspicion(method.function)
    reason = f"{route.message.__qualname__} had different results on the replicas; {where}"
    quarantine = Quarantine(
        request.index, request.ordinal, str(Code.DIFFERENT_STATES), method.name, reason
    )
    record = QuarantineRecord(route.actor.id, key, quarantine)
    return EntryKind.QUARANTINE, record.encode()


def _in_table(request: AskCulprit, machine: Machine, checked: DigestChild) -> Entry:
    """Return the entry for a difference of states, at a position in the last table of digests.

    Each position of that table has the digest of some actors (digest_child.py). If the differing
    position stands for one actor, the entry is a QUARANTINE. Otherwise it is a CHECK, which makes
    all replicas compute a finer table for only those actors.
    """
    table, group = checked.table, checked.group
    if table is None or group is None or checked.index != request.index:
        return NO_CULPRIT
    actors = [(id, key) for ordinal, id, key in table.actors if ordinal == request.ordinal]
    subgroup = group.part(request.ordinal)
    is_single_actor = len(actors) == 1 and table.has_all
    if not is_single_actor and subgroup is not None:
        return EntryKind.CHECK, subgroup.encode()
    if not actors:
        return NO_CULPRIT
    id, key = actors[0]
    handlers = _handlers(machine.app, id)
    hints = [suspicion(route.method.function) for route in handlers]
    # Without a specific suspicion, the hint only says to "look" at the handler.
    specific = [hint for hint in dict.fromkeys(hints) if not hint.startswith("look")]
    hint = "; ".join(specific[:HINTS_MAX]) or "look at its handlers"
    quarantine = Quarantine(
        request.index,
        0,
        str(Code.DIFFERENT_STATES),
        "state",
        f"its state differed between the replicas; {hint}",
    )
    return EntryKind.QUARANTINE, QuarantineRecord(id, key, quarantine).encode()


def repair_entry(index: int, actor_type: int, key: bytes, value: str) -> Entry:
    """Return the entry that repairs or quarantines an actor with a value that no snapshot can
    hold."""
    quarantine = Quarantine(
        index, 0, str(Code.LOST_STATE), "state", f"no snapshot can hold it: {value}"
    )
    return EntryKind.QUARANTINE, QuarantineRecord(actor_type, key, quarantine).encode()


def _handlers(app: App, actor_type: int) -> list[Route]:
    routes = [*app.commands.values(), *app.timers.values(), *app.results.values()]
    return [route for route in routes if route.actor.id == actor_type]
