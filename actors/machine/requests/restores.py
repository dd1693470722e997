"""Records a restore, and an operator's answer about its purpose (machine_state/restores.py)."""

from attrs import evolve

from ...errors import Rejected
from ...machine_state.pending_effects import NEVER_NS
from ...machine_state.restores import Restore
from ...machine_state.state import State
from ...protocol.rules import Rules
from ...protocol.time_bodies import Restored
from ...system_messages.effect_requests import ReadRestore, RestoreState, SetPurpose


def mark(state: State, entry: Restored, rules: Rules) -> None:
    """Apply the entry that a restore has appended."""
    copy_id = state.restore.copy_id if state.restore else ""
    state.restore = Restore(entry.cluster_id.hex(), None, copy_id).with_purpose(entry.purpose)
    # The original may have posted at this index too. Those posts are forgotten, like those of all
    # later terms.
    state.streams.note_term(state.index, NEVER_NS, rules)


def read(state: State, _: ReadRestore) -> RestoreState:
    """Return the cluster's restore, for workers and operators."""
    return RestoreState(state.restore)


def set_purpose(state: State, request: SetPurpose) -> RestoreState:
    """Record whether a restored cluster is a copy or a replacement. The same answer may be given
    again, but a slip must not make a cluster a copy, or stop it being one."""
    restore = state.restore
    assert restore is not None, "other clusters do not know this request"
    if request.purpose == "replacement" and request.promotes:
        state.restore = evolve(restore, purpose=request.purpose, copy_id="")
    elif restore.purpose is None:
        state.restore = restore.with_purpose(request.purpose)
    elif restore.purpose == "copy" != request.purpose:
        raise Rejected(
            "this cluster is a copy, so the effects that it has run never had production's keys. "
            "To make it production all the same, add --promote"
        )
    elif restore.purpose != request.purpose:
        raise Rejected("this cluster has replaced its original. For a copy, restore a backup of it")
    return RestoreState(state.restore)
