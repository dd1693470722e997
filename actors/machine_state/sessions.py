"""Sessions: each request changes the state at most once (I9).

A client numbers its requests 1, 2, 3, ... without gaps, and reports with each how many are still
unanswered. So `request - unanswered` is the floor: the client has the answers to all requests up to
it. Replies above the floor are kept, and a retried request gets the same bytes. A request that is
not admitted changes nothing, except that the replies it acknowledges are dropped.

Age is measured in log time without the jumps at the start of a term. So no session ages
during an election or while the cluster is stopped. Old sessions are removed only at TIME entries
and when a session is opened.

The table is in C (sessions.h), because every command needs it; actors/machine/command_loop.c admits
requests and keeps replies. This file is its Python interface.
"""

from collections.abc import Iterator

from attrs import frozen

from .. import _native


@frozen
class Session:
    """A snapshot of one client's session: what was applied, and the replies it may still ask
    for."""

    id: bytes
    last: int
    floor: int
    active_ns: int
    # The padded REPLY slots of the requests floor+1 ... last.
    replies: list[bytes]
    caller: bytes = b""
    """The caller for whom it was opened, if the client named one."""

    @property
    def replies_bytes(self) -> int:
        """The total size of the stored replies."""
        return sum(map(len, self.replies))


class Sessions:
    """All sessions of a machine, in order of opening."""

    def __init__(self, sessions_max: int, timeout_ns: int) -> None:
        self.timeout_ns = timeout_ns
        self.table = _native.Sessions(sessions_max, timeout_ns)

    def __repr__(self) -> str:
        # This is replicated: it appears in the reply if a handler's error includes its context.
        return f"<leftfold.actors.sessions.Sessions object at {id(self):#x}>"

    def __len__(self) -> int:
        """It includes those that `expire` has yet to remove."""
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

    def close(self, id: bytes) -> None:
        """Forget a session; closing twice is harmless."""
        self.table.close(id)

    def expire(self, clock_ns: int) -> None:
        """End every session that has timed out. So that this is no pause, it may leave some for the
        next call to remove; `next_check_ns` is then in the past."""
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
