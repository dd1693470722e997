"""The answers of one page's live queries, on their way to it. No I/O.

Guarantees: a page that reads slowly skips to the newest answer. A patch refers to the answer that the
page was sent last on this connection, and goes only to a live query that has asked for patches.

A *live query* is one whose answer a page is sent again whenever it changes. A *patch* describes an
answer by how it differs from an earlier one (patches.py).
"""

from collections import deque

from attrs import define, field

from ....actors.protocol.slot_layout import Status
from ....actors.system_messages.web_requests import Outcome
from ..wire.browser_protocol import LIVE, PATCHED, reply_frame
from .patches import patch_between

PATCHED_BYTES_MIN = 256


@define(eq=False)
class RecentPatches:
    """A small cache of patches. Most pages go from the same old answer to the same new one, even
    pages of different users."""

    _recent: deque[tuple[bytes, bytes, bytes | None]] = field(factory=lambda: deque(maxlen=4))

    def between(self, old: bytes, new: bytes) -> bytes | None:
        """Return the result of `patch_between`, from the cache if possible."""
        for known_old, known_new, patch in self._recent:
            if known_new == new and known_old == old:
                return patch
        patch = patch_between(old, new)
        self._recent.appendleft((old, new, patch))
        return patch


@define(eq=False)
class LiveAnswers:
    """The answers of one page, by the page's numbers for its live queries."""

    patches: RecentPatches
    _unsent: dict[int, tuple[int, Outcome] | bytes] = field(factory=dict, init=False)
    _bases: dict[int, int] = field(factory=dict[int, int], init=False)
    """The *base* of each query that takes patches: the query to whose last answer its next patch
    refers. That is a similar query for the first answer, and afterwards the query itself."""
    _sent: dict[int, bytes] = field(factory=dict[int, bytes], init=False)
    """The last body that was sent for each query that takes patches, if it was large enough to
    patch. All pages that have the same query share one bytes object."""

    def __bool__(self) -> bool:
        return bool(self._unsent)

    def use_patches(self, number: int, similar: int) -> None:
        """Patch this query's answers: the first one from that of a similar query, if there is one."""
        self._bases[number] = similar

    def add(self, number: int, answer: tuple[int, Outcome] | bytes) -> None:
        """Queue a query's answer: either an index and an outcome that the page may see as it is, or
        the frames to send."""
        self._unsent[number] = answer

    def forget(self, number: int) -> None:
        """Forget a query that the page has stopped."""
        for by_number in (self._unsent, self._bases, self._sent):
            by_number.pop(number, None)

    def take(self) -> bytes:
        """The frames to send now."""
        unsent, self._unsent = self._unsent, {}
        return b"".join([self._frame(number, answer) for number, answer in unsent.items()])

    def _frame(self, number: int, answer: tuple[int, Outcome] | bytes) -> bytes:
        """Return the frame for an answer, as a patch if that pays, and remember what was sent."""
        base = self._bases.get(number)
        base_body = None if base is None else self._sent.get(base)
        self._sent.pop(number, None)
        if base is not None:
            self._bases[number] = number
        if isinstance(answer, bytes):
            return answer
        index, outcome = answer
        body, described = outcome.body, (Status.OK, outcome.message_id, outcome.version)
        if base is not None and len(body) >= PATCHED_BYTES_MIN:
            self._sent[number] = body
            if base_body is not None and (patch := self.patches.between(base_body, body)):
                return reply_frame(PATCHED, number, (index, base), *described, patch)
        return reply_frame(LIVE, number, (index, 0), *described, body)
