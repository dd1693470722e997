"""What clients may see of a failure, and what happens to a message that this build cannot decode.

Guarantee: such a message is given up only once the build that was active at its index has had the
chance to load.
"""

import asyncio
from collections.abc import Callable

from attrs import define, field

from ....actors.protocol.error_texts import is_undecided_guard
from ....actors.protocol.failure import describe_error
from ....actors.protocol.rejection import without_details
from ....actors.protocol.slot_layout import Status
from ....actors.system_messages.web_requests import Outcome
from .exposure import INTERNAL_ERROR, Unreadable, is_internal

UNAVAILABLE = 503
"""The status that a page gets for a query whose guard has no verdict yet."""


def lacks_verdict(outcome: Outcome) -> bool:
    """Whether a request was refused only because its guard could not decide yet. Clients must not
    take such a refusal for the end of their access."""
    is_refusal = outcome.status == Status.FORBIDDEN
    return is_refusal and is_undecided_guard(outcome.body.decode(errors="replace"))


@define(eq=False)
class Replies:
    """Prepares replies for HTTP, pages and the feed of events alike."""

    warn: Callable[[str], None]
    poll_soon: Callable[[], None]
    checked_index: int = field(default=0, init=False)
    """The index up to which the active build is known to be loaded, or known to be unloadable."""
    has_withheld: bool = field(default=False, init=False)
    """Whether a reply was dropped because a newer build may have written it."""
    _unreadable: set[str] = field(factory=set[str], init=False)
    _advanced: asyncio.Event = field(factory=asyncio.Event, init=False)

    def reason(self, status: int, text: bytes) -> bytes:
        """Why a request failed. The text of an exception goes to the operator instead."""
        text = without_details(text)
        if not is_internal(status, text):
            return text
        self.warn(f"A request failed: {text.decode(errors='replace')!r}")
        return INTERNAL_ERROR

    def may_skip(self, index: int, error: Unreadable) -> bool:
        """Return whether to give up a message that cannot be decoded, and warn once if so. If a
        newer build might decode it, have the cluster polled for that build, and return False."""
        if index > self.checked_index:
            self.has_withheld = True
            self.poll_soon()
            return False
        if str(error) not in self._unreadable:
            self._unreadable.add(str(error))
            self.warn(
                f"Message {error} cannot be decoded here, so pages do not get it. If the app was "
                "upgraded, restart the web server with its new code. Otherwise it holds a wrong "
                f"value: {describe_error(error.__cause__ or error)}"
            )
        return True

    def warn_again(self) -> None:
        """Warn again about unreadable messages, since another build or cluster may have other
        reasons for them."""
        self._unreadable.clear()

    async def check_build(self, index: int) -> None:
        """Wait until the build that was active at this index is loaded, or has failed to load."""
        while index > self.checked_index:
            self.poll_soon()
            await self._advanced.wait()

    def checked(self, index: int) -> None:
        """Record that the build which was active at this index is loaded, or cannot be loaded."""
        self.checked_index = index
        self._advanced.set()
        self._advanced = asyncio.Event()
