"""Live queries: asked again whenever the state has changed. No I/O.

Browsers that ask the same share one query, and get an answer only when it differs from the last one.

An answer is the state at an index of the log. Replies, events and answers all carry an index, so the
highest that was seen says which answers may be out of date. If nothing is seen, one query is asked
now and then, for its index. So a cluster at rest answers four queries a second, however many there
are, and a busy one no more than ASKED_PER_TURN_MAX in each TURN_S.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...actors.protocol.slot_layout import COMMAND, HEADER, REPLY, SlotType
from .browser_protocol import LIVE

TURN_S = 0.05
PROBE_S = 0.25
ASKED_PER_TURN_MAX = 64
PATIENCE_S = 3.0
"""After this time without an answer a query is asked again."""

Watcher = tuple[Any, int]
"""A browser's connection, and its number for the query."""


@define(eq=False)
class LiveQuery:
    """One query, and who wants to know."""

    number: int
    request: bytes
    """The frame from its message id on, without session and number."""
    watchers: dict[Watcher, None] = field(factory=dict[Watcher, None])
    answer: bytes = b""
    """Message id, status, version and body of the last answer."""
    index: int = -1
    """Of the last answer."""
    asked_s: float = float("-inf")
    in_flight: bool = False


@define(eq=False)
class LiveQueries:
    """All of them. `send` takes frames for the cluster, and `give` an answer for a browser."""

    session: bytes
    """The web server's own."""
    send: Callable[[bytes], Any]
    give: Callable[[Any, int, bytes], Any]
    count_max: int
    index: int = 0
    """The highest index that was seen."""
    _by_request: dict[bytes, LiveQuery] = field(factory=dict[bytes, LiveQuery], init=False)
    _by_number: dict[int, LiveQuery] = field(factory=dict[int, LiveQuery], init=False)
    """The one that was asked longest ago is the first."""
    _watched: dict[Watcher, LiveQuery] = field(factory=dict[Watcher, LiveQuery], init=False)
    _last_number: int = field(default=0, init=False)
    _probed_s: float = field(default=0.0, init=False)

    def __len__(self) -> int:
        return len(self._by_number)

    def watch(self, watcher: Watcher, frame: bytes) -> bool:
        """Begin to tell a browser the answers; False: there are too many queries."""
        request = frame[:8] + frame[32:]
        query = self._by_request.get(request)
        if query is None:
            if len(self._by_number) >= self.count_max:
                return False
            self._last_number += 1
            query = LiveQuery(self._last_number, request)
            self._by_request[request] = self._by_number[query.number] = query
        query.watchers[watcher] = None
        self._watched[watcher] = query
        if query.answer:
            self._give(query, [watcher])
        return True

    def unwatch(self, watcher: Watcher) -> None:
        """The browser does not want to know any more."""
        query = self._watched.pop(watcher, None)
        if query is not None:
            del query.watchers[watcher]
            if not query.watchers:
                del self._by_number[query.number], self._by_request[query.request]

    def turn(self, now_s: float) -> None:
        """Ask what may have changed. To be called every TURN_S."""
        due = [
            query
            for query in self._by_number.values()
            if (now_s - query.asked_s > PATIENCE_S if query.in_flight else query.index < self.index)
        ][:ASKED_PER_TURN_MAX]
        if not due and now_s - self._probed_s >= PROBE_S:
            due = [query for query in self._by_number.values() if not query.in_flight][:1]
        if due:
            self._probed_s = now_s
        for query in due:
            query.asked_s, query.in_flight = now_s, True
            self._by_number[query.number] = self._by_number.pop(query.number)
            head, rest = query.request[:8], query.request[8:]
            length, _, message_id = HEADER.unpack(head)
            self.send(
                HEADER.pack(length, SlotType.QUERY, message_id)
                + self.session
                + query.number.to_bytes(8, "little")
                + rest
            )

    def answered(self, frame: bytes) -> None:
        """Take an ANSWER for the web server's own session."""
        _, _, message_id, _, number, index, _, status, version = REPLY.unpack_from(frame)
        self.index = max(self.index, index)
        query = self._by_number.get(number)
        if query is None or index < query.index:
            return
        query.index, query.in_flight = index, False
        answer = HEADER.pack(message_id, status, version) + frame[REPLY.size :]
        if answer != query.answer:
            query.answer = answer
            self._give(query, [*query.watchers])

    def refused(self, number: int) -> None:
        """The cluster does not answer now: the query is asked again later."""
        query = self._by_number.get(number)
        if query is not None:
            query.in_flight, query.index = False, -1

    def disconnected(self) -> None:
        """There is no connection to the cluster: all are to be asked again on the next one."""
        for query in self._by_number.values():
            query.in_flight, query.index = False, -1

    def forget(self) -> None:
        """It is another cluster."""
        self.index = 0
        self.disconnected()

    def _give(self, query: LiveQuery, watchers: list[Watcher]) -> None:
        message_id, status, version = HEADER.unpack_from(query.answer)
        body = query.answer[HEADER.size :]
        for connection, number in watchers:
            length = REPLY.size + len(body)
            fields = (self.session, number, max(query.index, 0), 0, status, version)
            self.give(connection, number, REPLY.pack(length, LIVE, message_id, *fields) + body)


assert COMMAND.size == 40, "session and number are bytes 8 to 32 of a request"
