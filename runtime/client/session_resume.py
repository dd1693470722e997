"""How a process resumes the session of an earlier one, which may have been killed.

The new process knows only the session's id. It takes four steps, and each step's requests are sent
again after a reconnect, like any other request:

1. Probe: a request with an impossible number. The answer OUT_OF_ORDER means that the session
   exists, and SESSION_EXPIRED that it is gone, which is an error. OPEN alone would silently create a
   new one.
2. Open: the answer says which request was applied last.
3. Fetch: the last requests, up to the window, are sent again, with any content. They were applied,
   so the cluster returns the replies that it kept. `resolve` answers from these.
4. Fence: as many new requests as the window holds, which no actor takes. What the earlier process
   had sent may still be in a socket, in a ring, or in the log of a deposed leader, and it has one
   of these numbers. Either it was applied before the fence, and then the fence gets its reply; or
   its number is taken, and it is never applied. So after the fence it is certain which earlier
   requests were applied, and the numbers after it are free.

A process that resumed the session may have been killed too. Its fence is then part of what is
fetched, and is recognized by the statuses in FENCED. The cluster keeps only a window of replies, so
a fence pushes the earlier replies out of the session. To preserve them, the fence's first and last
requests carry a *memo* of those replies, and the cluster keeps the memo as the reply to these two
requests.

If the earlier process had several commands in flight, a later one may have been applied without an
earlier one. Two processes must not use one session at the same time. session.py performs the
steps.
"""

import msgspec
from attrs import define, field

from ...actors.message import message_version
from ...actors.protocol.slot_layout import Status
from ...actors.schema.routes import encode_body
from ...actors.system_messages.system_requests import Fence
from ..protocol import client_frames as frames
from .errors import AnswerForgotten, NotApplied

PROBE = 0xFFFF_FFFF_FFFF_FFFF
"""A number that no session reaches."""

FENCED = {Status.UNKNOWN_MESSAGE, Status.BAD_REQUEST}
"""The statuses with which the cluster answers a fence, whether this process or an earlier one sent
it. A real request with one of these statuses has changed nothing either."""

MEMO_START = b"\0memo"
MEMO_BYTES_MAX = 12 << 10
"""The space in a memo for the most recent replies. Older replies are forgotten."""
MEMO_RUNS_MAX = 64
"""How many ranges of fenced numbers a memo holds. It keeps the latest."""
_decode_memo = msgspec.msgpack.Decoder(tuple[list[frames.Reply], list[tuple[int, int]]]).decode


@define(eq=False)
class Resumption:
    """The outcomes of an earlier process's requests."""

    fenced: int = field(default=0, init=False)
    """The highest number that the fetch or the fence has had a reply for. Once the fence is
    complete, this is the highest number that the earlier process may have used."""
    last: int = field(default=0, init=False)
    """The highest number that was taken when the session was opened again."""
    _replies: dict[int, frames.Reply] = field(factory=dict[int, frames.Reply], init=False)
    _barred: set[int] = field(factory=set[int], init=False)
    """The numbers that fences have taken: no request with one of them will ever be applied."""

    def opened(self, last: int) -> None:
        """Record the number of the session's last request, which the answer to OPEN has told."""
        self.last = last

    @property
    def applied(self) -> int:
        """The highest number among the earlier process's requests that were applied."""
        number = max(self.last, self.fenced)
        while number in self._barred:
            number -= 1
        return number

    def take(self, reply: frames.Reply) -> None:
        """Record the answer to a fetch or to a fence."""
        number = reply.request
        self.fenced = max(self.fenced, number)
        if reply.status in FENCED:
            self._barred.add(number)
            if reply.body.startswith(MEMO_START):
                replies, runs = _decode_memo(reply.body.removeprefix(MEMO_START))
                self._replies.update((earlier.request, earlier) for earlier in replies)
                for first, last in runs:
                    self._barred.update(range(first, last + 1))
        elif reply.status != Status.ANSWER_FORGOTTEN:
            self._replies[number] = reply

    def content(self, number: int, window: int) -> tuple[bytes, int]:
        """Return the body and the message version for one request of the fetch or of the fence.

        Only the fence's first and last requests have a body, which is the memo. The first stores
        the memo in the same step in which the cluster begins to drop the old replies. The last is
        needed in case a late request of the earlier process has taken the first one's number.
        """
        if number not in (self.last + 1, self.last + window):
            return b"", 0
        replies: list[frames.Reply] = []
        room = MEMO_BYTES_MAX
        for _, reply in sorted(self._replies.items(), reverse=True):
            size = len(encode_body(reply))
            if size <= room:
                replies.append(reply)
                room -= size
        # Compress the barred numbers into runs of consecutive ones, each as (first, last).
        firsts = sorted(n for n in self._barred if n - 1 not in self._barred)
        lasts = sorted(n for n in self._barred if n + 1 not in self._barred)
        runs = [*zip(firsts, lasts, strict=True)][-MEMO_RUNS_MAX:]
        memo = MEMO_START + encode_body((replies, runs))
        return encode_body(Fence(memo)), message_version(Fence)

    def outcome(self, number: int) -> frames.Reply:
        """Return the reply to a request of the earlier process.

        Raises NotApplied if the request was not applied and never will be, and AnswerForgotten if
        the cluster has not kept the reply.
        """
        reply = self._replies.get(number)
        if reply is not None:
            return reply
        if number in self._barred:
            raise NotApplied(f"request {number} was not applied, and will not be")
        if not 0 < number <= self.last:
            raise ValueError(f"request {number} was not sent by an earlier process of this session")
        forgotten = AnswerForgotten(f"the answer to request {number} is no longer kept", 0, 0)
        # The request may have been the fence of a process that was killed too.
        forgotten.applied = None
        raise forgotten
