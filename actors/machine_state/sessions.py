"""Sessions: each request changes the state at most once (I9).

A client numbers its requests 1, 2, 3, ... without gaps, and reports with each how many are still
unanswered. So `request - unanswered` is the floor: the client has the answers to all requests up to
it. Replies above the floor are kept, and a retried request gets the same bytes. A request that is
not admitted changes nothing, except that the replies it acknowledges are dropped.

An idle session never confirms its last reply. So the large replies of all sessions share a bound
(limits.py), beyond which a retry of an older one gets ANSWER_FORGOTTEN.

Age is measured on the *session clock*, which is log time without the jumps at the start of a term.
So no session ages during an election or while the cluster is stopped. Old sessions are removed only
at TIME entries and when a session is opened.

A client may open its session as *evictable*. When the table is full, a new session evicts the
evictable one that has been idle longest. An evicted id must never be opened again, since its
session would be empty and run its resent commands a second time. The table does not remember
evicted ids, but only the latest entry that had opened one. So each OPEN of an evictable id names a
log index, `since`, from before that id was first opened. If a session that was opened after `since`
has been evicted, it may have been this one, and OPEN is refused. The client then takes a new id.

The table is in C (sessions.h), because every command needs it; actors/machine/command_loop.c admits
requests and keeps replies. This file is its Python interface.
"""

from collections.abc import Iterable, Iterator

from attrs import frozen

from .. import _native
from ..limits import SESSIONS_RESERVE
from ..protocol.slot_layout import SessionKind


@frozen
class Session:
    """A snapshot of one client's session: what was applied, and the replies it may still ask
    for."""

    id: bytes
    # The number of the last request that was applied, the floor, and when the session was last
    # used, on the session clock.
    last: int
    floor: int
    active_ns: int
    # The padded REPLY slots of the requests floor+1 ... last.
    replies: list[bytes]
    caller: bytes = b""
    """The caller for whom it was opened, if the client named one."""


class Sessions:
    """All sessions of a machine, in order of opening."""

    def __init__(self, sessions_max: int, timeout_ns: int) -> None:
        self.timeout_ns = timeout_ns
        self.table = _native.Sessions(sessions_max, timeout_ns)
        self._evicted_index = 0
        """The latest entry that opened a session which has since been evicted."""

    def __repr__(self) -> str:
        # This is replicated: it appears in the reply if a handler's error includes its context.
        return f"<leftfold.actors.sessions.Sessions object at {id(self):#x}>"

    def __len__(self) -> int:
        """Count the sessions, including any that `expire` has yet to remove."""
        return len(self.table)

    def __iter__(self) -> Iterator[Session]:
        for id in self.table.ids():
            session = self.find(id)
            assert session is not None
            yield session

    def find(self, id: bytes) -> Session | None:
        """A read-only view of a session."""
        fields = self.table.find(id)
        return None if fields is None else Session(*fields)

    def open(self, id: bytes, clock_ns: int, caller: bytes = b"") -> int | None:
        """Open a session unless it is already open, and return its last applied request. Returns
        None if there are too many sessions, and -1 if it belongs to another caller."""
        return self.table.open(id, clock_ns, caller)

    def open_as(
        self, kind: int, id: bytes, clock_ns: int, caller: bytes, *, since: int, index: int
    ) -> int | None:
        """Open a session of this SessionKind in the entry `index`, and evict another if necessary.
        The result is as in `open`, and is also -1 for an id that may have been evicted."""
        table, is_evictable = self.table, kind == SessionKind.EVICTABLE
        table.expire(clock_ns)
        if id in table:
            last = table.open(id, clock_ns, caller)
            if last != -1 and not is_evictable:
                # An older web server resumes an evictable session as an ordinary one. The session
                # must then stay: after an eviction, a copy of this OPEN would open it again, empty.
                table.set_evictable(id, 0)
            return last
        # The id may be that of an evicted session, or `since` is not an earlier entry at all.
        if is_evictable and not self._evicted_index <= since < index:
            return -1
        # This is the entry that opened the evicted session, or 0 if none was evicted.
        evicted_index = table.make_room()
        self._evicted_index = max(self._evicted_index, evicted_index)
        # The *reserve* is room beyond the table's limit, for SERVICE sessions. A session that has
        # evicted another may use it too, since the table can still be over its limit.
        may_use_reserve = evicted_index or kind == SessionKind.SERVICE
        last = table.open(id, clock_ns, caller, SESSIONS_RESERVE if may_use_reserve else 0)
        if last is not None and is_evictable:
            table.set_evictable(id, index)
        return last

    @property
    def lasting_count(self) -> int:
        """How many sessions cannot be evicted."""
        return len(self.table) - self.table.evictable_count

    def eviction_order(self) -> Iterator[tuple[bytes, int]]:
        """Each evictable id and the entry that opened it, the longest idle first. Before them, an empty
        id stands for all that have been evicted."""
        if self._evicted_index:
            yield b"", self._evicted_index
        yield from self.table.evictable()

    def restore_eviction_order(self, rows: Iterable[tuple[bytes, int]]) -> None:
        """Add rows of `eviction_order`. ValueError if a session is missing."""
        for id, opened_index in rows:
            if id:
                self.table.set_evictable(id, opened_index)
            else:
                self._evicted_index = opened_index

    def end_eviction(self) -> None:
        """Make all sessions ordinary, for a cluster version that has no others."""
        self._evicted_index = 0
        for id, _ in self.table.evictable():
            self.table.set_evictable(id, 0)

    def close(self, id: bytes) -> None:
        """Forget a session; closing twice is harmless."""
        self.table.close(id)

    def expire(self, clock_ns: int) -> None:
        """End every session that has timed out. To avoid a pause, this may leave some for the next
        call to remove, and `next_check_ns` is then in the past."""
        self.table.expire(clock_ns)

    def erase_replies(self, index: int, text: bytes) -> None:
        """Replace the content of the replies up to this entry by a text. OK becomes
        ANSWER_FORGOTTEN; any other status stays, since it says that nothing was applied. A FAILED
        reply holds no data, and is left as it is."""
        self.table.erase_replies(index, text)

    @property
    def next_check_ns(self) -> int | None:
        """The earliest session clock time at which a session may expire."""
        return self.table.next_check_ns

    def restore(
        self,
        id: bytes,
        last: int,
        floor: int,
        active_ns: int,
        replies: list[bytes],
        caller: bytes = b"",
    ) -> None:
        """Add a session, in the order of opening. ValueError if it is inconsistent."""
        self.table.restore(id, last, floor, active_ns, replies, caller)
