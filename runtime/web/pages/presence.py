"""Tells the cluster who is connected, so that their wills wait (actors/machine_state/wills.py).

A *will* is a command that the cluster runs once its *owner*, a user or a page, has left. The web
server regularly *reports* the connected owners, and each report postpones their wills by a *grace
period*. A page's *presence* is a will for when that one page has gone, and a page *enters* by
setting it.

While the cluster holds no wills, only owners who have set one here are reported. A user who
disconnects has left between one grace period and one and a third later, unless any web server has
seen them again. If this machine or the leader's is paused for that long, everyone counts as having
left, and pages then enter again.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Collection
from hashlib import blake2b
from math import inf

from attrs import define, field

from ....actors.codec.message_sizes import batch_bytes
from ....actors.post import EncodedCommand
from ....actors.system_messages.web_requests import OWNER_BYTES, KeepPresent, SetWill
from ...serving.reports import keep_reporting, reported_grace_ns
from ..cluster.cluster_calls import ClusterCalls
from ..wire.browser_protocol import CANCEL_WILL, PRESENT, WILL, Violation

BATCH_S = 0.05
"""Users who connect within this time are reported together."""
WRAPPER_BYTES = 128
"""The room that a report needs besides its owners."""


def owner_of(caller: bytes, visitor: bytes) -> bytes:
    """Return whose wills a connected page postpones: its caller's, or its own if it has no
    caller."""
    name = b"caller " + caller if caller else b"session " + visitor
    return blake2b(name, digest_size=OWNER_BYTES).digest()


def page_owners(caller: bytes, page: bytes) -> tuple[bytes, bytes]:
    """Return the two owners of a page's presence: one for while it lasts, and one for once it has
    ended. The second owner is never reported as connected. So a will that is moved to the second
    owner runs, unless the page moves it back in time."""
    present, absent = (
        blake2b(b"%s %d %s %s" % (kind, len(page), page, caller), digest_size=OWNER_BYTES).digest()
        for kind in (b"present", b"absent")
    )
    return present, absent


@define(eq=False)
class Presence:
    """The owners that are connected to this web server."""

    calls: ClusterCalls
    grace_s: float
    on_lapse: Callable[[], None] = lambda: None
    """Called when reports resume after a pause in which wills may have run."""
    has_wills: bool = False
    """Whether the cluster had any wills when it last answered."""
    _confirmed_s: float = field(default=inf, init=False)
    """When the cluster last confirmed a report of all owners, by the wall clock."""
    _connected: Counter[bytes] = field(factory=Counter[bytes], init=False)
    _owners_with_wills: set[bytes] = field(factory=set[bytes], init=False)
    """The connected owners who have set a will through this web server."""
    _new: set[bytes] = field(factory=set[bytes], init=False)
    """The owners who have connected since the last report of new ones."""
    _has_new: asyncio.Event = field(factory=asyncio.Event, init=False)

    @property
    def grace_ns(self) -> int:
        """How long a report postpones a will."""
        return reported_grace_ns(self.grace_s)

    def connect(self, owner: bytes) -> None:
        """Record that a page has connected."""
        self._connected[owner] += 1
        self._new.add(owner)
        self._has_new.set()

    def disconnect(self, owner: bytes) -> None:
        """Record that a page is gone."""
        self._connected[owner] -= 1
        if not self._connected[owner]:
            del self._connected[owner]
            self._new.discard(owner)
            self._owners_with_wills.discard(owner)

    def will_for(
        self, kind: int, command: EncodedCommand, owner: bytes, page: tuple[bytes, bytes] | None
    ) -> SetWill:
        """The request for a frame of this kind, from a page with these owners. Raises Violation.

        WILL and CANCEL_WILL concern the will of `owner`. The other kinds concern the page's
        presence: PRESENT moves that will to the first of the `page_owners`, and ABSENT moves it to
        the second, with no grace period.
        """
        if kind in (WILL, CANCEL_WILL):
            return SetWill(owner, self.grace_ns, command, cancel=kind == CANCEL_WILL)
        if page is None:
            raise Violation("A page must identify itself first: use /leftfold.js.")
        present, absent = page
        if kind == PRESENT:
            return SetWill(present, self.grace_ns, command, former_owner=absent, is_presence=True)
        return SetWill(absent, 0, command, former_owner=present, is_presence=True)

    def expect_will(self, owner: bytes) -> None:
        """A connected owner is setting a will. The cluster may stall before it says that it has
        one, so this owner is reported regardless."""
        self._owners_with_wills.add(owner)

    def cluster_has_wills(self, has_wills: bool) -> None:
        """Record whether the cluster has any wills. Once it has, all connected owners are reported
        at once."""
        if has_wills and not self.has_wills:
            self._new.update(self._connected)
            self._has_new.set()
        self.has_wills = has_wills

    def all_enter_again(self) -> None:
        """Record that all pages have been told to enter again, which makes up for any pause so
        far."""
        self._confirmed_s = time.time()

    async def report_connected(self) -> None:
        """Report all owners at intervals, until cancelled."""
        await keep_reporting(self._report_all, self.grace_s)

    async def _report_all(self) -> None:
        had_wills = self.has_wills or bool(self._owners_with_wills)
        await self._report(self._connected)
        # A pause at either end shows as a gap between two replies. Log time follows the wall clock,
        # which also passes while a machine is suspended.
        before_s, self._confirmed_s = self._confirmed_s, time.time()
        if had_wills and self._confirmed_s - before_s > self.grace_s:
            self.on_lapse()

    async def report_new(self) -> None:
        """Report owners as they connect, until cancelled."""
        while True:
            await self._has_new.wait()
            await asyncio.sleep(BATCH_S)
            owners, self._new = self._new, set[bytes]()
            self._has_new.clear()
            await self._report(owners)

    async def _report(self, owners: Collection[bytes]) -> None:
        """Report these owners, or only those with a will if the cluster is not known to have any.
        Their ids are concatenated, and split over as many commands as the frame limit requires."""
        joined = b"".join(
            owners if self.has_wills else self._owners_with_wills.intersection(owners)
        )
        room = batch_bytes(self.calls.frame_bytes_max) - WRAPPER_BYTES
        part_bytes = room // OWNER_BYTES * OWNER_BYTES
        parts = (joined[at : at + part_bytes] for at in range(0, len(joined), part_bytes))
        await asyncio.gather(
            *(self.calls.system_command(KeepPresent(part, self.grace_ns)) for part in parts)
        )
