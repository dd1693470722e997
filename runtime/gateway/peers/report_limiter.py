"""Rate-limits reports to the operator about other replicas.

A message is reported only if it differs from the last one on the same subject. Whatever the peers
do, the limit is a burst of REPORTS_BURST, plus one per REPORT_NS.
"""

from collections.abc import Callable

from attrs import define, field

from ...replica.config import NS_PER_S
from ...serving.token_bucket import Bucket

SUBJECTS_MAX = 64
REPORTS_BURST = 30
REPORT_NS = 10_000_000_000


@define(eq=False)
class ReportLimiter:
    """The last message about each subject, and the number of reports that are allowed now."""

    emit: Callable[[str], None]
    suppressed: int = field(default=0, init=False)
    _last_messages: dict[str, str] = field(factory=dict[str, str], init=False)
    _bucket: Bucket = field(factory=lambda: Bucket(REPORTS_BURST, NS_PER_S / REPORT_NS), init=False)

    def report_problem(
        self, subject: str, message: str, now_ns: int, *, only_first: bool = False
    ) -> None:
        """Report the message unless it was the last about this subject.

        With `only_first`, report it only if there was none about the subject.
        """
        last = self._last_messages.get(subject)
        if last == message or (only_first and last is not None):
            return
        self._last_messages.pop(subject, None)
        if len(self._last_messages) >= SUBJECTS_MAX:
            del self._last_messages[next(iter(self._last_messages))]
        self._last_messages[subject] = message
        self._emit_limited(message, now_ns)

    def report_recovery(self, subject: str, message: str, now_ns: int) -> None:
        """Report that a problem is over, if the problem was reported."""
        if self._last_messages.pop(subject, None) is not None:
            self._emit_limited(message, now_ns)

    def _emit_limited(self, message: str, now_ns: int) -> None:
        if not self._bucket.take(now_ns / NS_PER_S):
            self.suppressed += 1
            return
        if self.suppressed:
            message += f" ({self.suppressed} other reports were suppressed.)"
            self.suppressed = 0
        self.emit(message)
