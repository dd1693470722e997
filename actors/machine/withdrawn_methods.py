"""Refuses requests from the web for methods that a release no longer exposes.

A request from the web passes two checks: the web server checks that its method is exposed, and a
replica runs the method's guard. During a release, they may use different builds. If the release
removes both `web=True` and `allow=`, the old web server exposes the method and the new replica has
no guard for it, although each build alone would refuse the request. So a request carries a *stamp*,
which says what the web server has relied on:

- the stamp of a build: that this build exposes the method;
- WHILE_GUARDED: that the method admits only particular users (runtime/web/access/own_list.py);
- 0: nothing.

A request whose stamp identifies the active build is not checked again. Two Apps of one module are the
same build and may still expose different methods, so such a check could change a replay.
"""

from zlib import crc32

from ..access import admitted_by
from ..app import App
from ..machine_state.state import State
from ..machine_state.wills import Wills
from ..protocol.build_record import BuildRecord
from ..protocol.rules import Rules
from ..protocol.slot_layout import STAMP_BITS, STAMPED, STAMPED_UNANSWERED_MAX

WITHDRAWN = b"a release has withdrawn this method from the web"

_STAMPS = range(STAMPED, STAMP_BITS + 1, STAMPED_UNANSWERED_MAX + 1)
"""The values that fit into the bits that a frame has for a stamp."""
WHILE_GUARDED = _STAMPS[0]
BUILD_STAMPS = _STAMPS[1:]


def stamp_of(state: State) -> int:
    """The active build's stamp."""
    return _stamp_for(_name_in(state.build))


def is_withdrawn(app: App, state: State, message_id: int, stamp: int) -> bool:
    """Whether a request with this stamp must be refused."""
    if not message_id or not stamp or message_id in app.web_ids:
        return False
    if stamp == WHILE_GUARDED:
        return not _names_callers(app, message_id)
    return not _identifies_active_build(state, stamp)


def cancel_withdrawn_wills(wills: Wills, old: App, new: App, rules: Rules) -> None:
    """Cancel the wills of the methods that a release from `old` to `new` withdraws.

    A *will* is a command that runs when its page disconnects. Any user can register a will, and its
    guard is only checked when it runs, so a release that removes the guard would let it through.
    Even a will that its guard has admitted in advance is checked again once its actor is deleted.
    """
    guarded = {id for id in old.commands if _names_callers(old, id)}
    withdrawn = {id for id in guarded - new.web_ids if not _keeps_wills(old, new, id)}
    if rules.open_wills_cancelled:  # Newer versions also cancel those of unguarded methods.
        withdrawn |= (_for_pages(old) - _for_pages(new)) - guarded
    if withdrawn:
        wills.cancel_all(withdrawn)


def _for_pages(app: App) -> set[int]:
    """The commands that are exposed, or that their author has declared harmless as wills."""
    return {id for id, route in app.commands.items() if id in app.web_ids or route.method.leaves}


def _keeps_wills(old: App, new: App, id: int) -> bool:
    """Return whether the wills of a guarded command survive, although the new build does not expose
    the command."""
    if id not in new.commands or not _names_callers(new, id):
        return False
    if new.commands[id].method.leaves:  # The command's author has declared it harmless.
        return True
    # These wills can only come from a web server's own list, which no release changes.
    return id not in old.web_ids and not old.commands[id].method.leaves


def _names_callers(app: App, id: int) -> bool:
    """Return whether the method's guard admits only particular users."""
    route = app.commands.get(id) or app.queries.get(id)
    return route is not None and admitted_by(route.allow).names_callers


def _identifies_active_build(state: State, stamp: int) -> bool:
    """Whether the stamp can only be that of the active build. A frame has room for few stamps, so a
    replaced or rolled-back build may have the same one."""
    active_name = _name_in(state.build)
    earlier = map(_name_in, (state.previous_build, state.previous_code))
    replaced = {*earlier, state.withdrawn_build} - {active_name, ""}
    return stamp == _stamp_for(active_name) and stamp not in map(_stamp_for, replaced)


def _name_in(build: bytes) -> str:
    record = BuildRecord.read(build)
    return "" if record is None else record.name


def _stamp_for(name: str) -> int:
    return BUILD_STAMPS[crc32(name.encode()) % len(BUILD_STAMPS)]
