"""Keeps pages from the methods that a release has withdrawn from the web.

A web server decides what is exposed, and a replica runs the guards. If a release removes both `web=True`
and `allow=`, a request could pass the old build's first check and the new build's second, although
each build refuses it. So a request carries the *stamp* of the build that exposed it.

Guarantee: a request with the active build's stamp is never refused here. Two Apps of one module are
the same build, and may still expose different methods.
"""

from functools import lru_cache
from zlib import crc32

from ..access import admitted_by
from ..app import App
from ..machine_state.state import State
from ..machine_state.wills import Wills
from ..protocol.slot_layout import STAMP_BITS, STAMPED

WITHDRAWN = b"a release has withdrawn this method from the web"

build_checksum = lru_cache(1)(crc32)
"""Every poll asks for that of the active build, whose record may have megabytes."""


def stamp_of(state: State) -> int:
    """The active build's stamp. A frame has little room, so one release in 16,384 keeps the stamp."""
    return STAMPED | (build_checksum(state.build) & STAMP_BITS)


def is_withdrawn(app: App, state: State, message_id: int, stamp: int) -> bool:
    """Whether another build has exposed this message, and the active one does not. 0 is no stamp."""
    if not message_id or stamp in (0, stamp_of(state)):
        return False
    return app.messages.get(message_id) not in app.web


def exposed_ids(app: App) -> frozenset[int]:
    """The messages that pages may use."""
    exposed = set(app.web)
    return frozenset(id for id, cls in app.messages.items() if cls in exposed)


def cancel_withdrawn_wills(wills: Wills, old: App, new: App) -> None:
    """Cancel the wills of the guarded methods that a release withdraws. Any user can register one,
    and it would meet only the new guard. `leaves=True` declares that a method is harmless."""
    withdrawn = (_guarded_ids(old) & exposed_ids(old)) - exposed_ids(new)
    withdrawn -= {id for id, route in new.commands.items() if route.method.leaves}
    if not withdrawn:
        return
    for will_owner in [*wills.by_owner.values()]:
        for command in [*will_owner.commands]:
            if command.message_id in withdrawn:
                wills.cancel(will_owner.owner, command)


def _guarded_ids(app: App) -> set[int]:
    return {id for id, route in app.commands.items() if admitted_by(route.allow).names_callers}
