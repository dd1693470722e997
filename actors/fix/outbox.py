"""The sending half of a FIX session: it numbers messages, keeps them for resending, and restarts
the sequence numbers.

The *member* is the counterparty, and the *acceptor* is the process that has its socket. A message
leaves as an event, which the acceptor writes.

A message of the app is *queued* while it cannot get a number yet. Once it is numbered, it is *kept*
for resending. In both cases, `kept_max` later messages displace it. A message is *confirmed* once
the member has answered a later TestRequest. When the numbers restart, the unconfirmed messages are
either queued again, or discarded and counted.
"""

from datetime import timedelta
from itertools import islice
from typing import Any, ClassVar

from leftfold import Actor, Table, timer

from .messages import header_fields
from .records import CLOCK_SKEW_MAX_S, NOBODY, FixHangUp, FixOutgoing, Kept, Phase, SessionState
from .tags import REJECT, SEQUENCE_RESET, TEST_REQUEST, Tag
from .values import SOH, printable

TEXT_MAX = 512
DELIVERY_MAX, DELIVERY_BYTES, DELIVERY_PAUSE = 500, 128 << 10, timedelta(milliseconds=50)
"""The most messages and bytes that leave the queue at once, and the pause before the next ones. An
acceptor's output buffer can follow that pace."""
TEST_ID = "TEST"


class Outbox(Actor[str]):
    """The lowest base of `Session`."""

    fix: SessionState = SessionState()

    kept_max: ClassVar[int]

    @timer
    def fix_deliver(self) -> None:
        """Send the next queued messages."""
        self._fix_deliver()

    def _fix_post(self, type: str, body: str) -> None:
        """Send a message that must arrive, or queue it."""
        # Any phase but OPEN is true.
        if self.fix.phase or self.fix.queued:
            self._fix_queue((type, body, self.context.time_ns))
        else:
            self._fix_send(type, body, is_kept=True)

    def _fix_send(self, type: str, body: str, *, is_kept: bool = False) -> None:
        """Number a message and send it. Without a connection, it is dropped unless `is_kept`."""
        fix, context = self.fix, self.context
        number = fix.next_out
        if fix.connection:
            context.emit(FixOutgoing(fix.connection, number, type, body), to=())
        elif not is_kept:
            return
        fix.next_out = number + 1
        if is_kept:
            fix.kept[number] = type, body, context.time_ns
            while len(fix.kept) > self.kept_max:
                # Take the oldest key instead of counting up: millions of numbers, used by prices
                # that are not kept, may lie between two kept messages.
                fix.forgotten = next(iter(fix.kept))
                del fix.kept[fix.forgotten]

    def _fix_queue(self, message: Kept) -> None:
        fix = self.fix
        fix.last_queued += 1
        fix.queued[fix.last_queued] = message
        while len(fix.queued) > self.kept_max:
            del fix.queued[next(iter(fix.queued))]

    def _fix_deliver(self) -> None:
        fix, size = self.fix, 0
        if fix.phase or not fix.connection:
            return
        for key in list(islice(fix.queued, DELIVERY_MAX)):
            type, body, _ = fix.queued.pop(key)
            self._fix_send(type, body, is_kept=True)
            if (size := size + len(body)) > DELIVERY_BYTES:
                break
        if fix.queued:
            self.context.set_timer(self._fix_cls.fix_deliver(), after=DELIVERY_PAUSE)

    def _fix_fill_gap(self, first: int, end: int) -> None:
        """Tell the member to skip the numbers from `first` up to, but not including, `end`."""
        if first < end:
            body, context = fields((Tag.NEW_SEQ_NO, end), (Tag.GAP_FILL_FLAG, "Y")), self.context
            fill = FixOutgoing(self.fix.connection, first, SEQUENCE_RESET, body, context.time_ns)
            context.emit(fill, to=())

    def _fix_test(self) -> None:
        """Send a TestRequest. Its id differs from those of all unanswered ones, so that a late
        answer cannot confirm messages that were sent after its own request."""
        fix = self.fix
        fix.test = f"{TEST_ID}-{fix.next_out}" if fix.test else TEST_ID, fix.next_out
        self._fix_send(TEST_REQUEST, fields((Tag.TEST_REQ_ID, fix.test[0])))

    def _fix_kept_after(self, number: int) -> list[Kept]:
        """Return the kept messages with higher numbers than this. Rejects are left out, since they
        refer to a sequence number, and would mean nothing once the numbers have changed."""
        return [kept for own, kept in self.fix.kept.items() if own > number and kept[0] != REJECT]

    def _fix_queue_again(self, messages: list[Kept]) -> None:
        """Put these messages at the front of the queue, and mark all queued messages as possible
        resends."""
        messages, self.fix.queued = [*messages, *self.fix.queued.values()], Table()
        for type, body, time_ns in messages:
            self._fix_queue((type, _as_possible_resend(body), time_ns))

    def _fix_restart(self, *, carries: bool) -> int:
        """Start both sequences at 1. With `carries`, the unconfirmed messages are queued again, and
        otherwise they are discarded. Returns how many messages the member may now never get."""
        fix, missed = self.fix, self._fix_kept_after(self.fix.confirmed)
        discarded = 0 if carries else len(missed) + len(fix.queued)
        if carries:
            self._fix_queue_again(missed)
        else:
            fix.queued = Table()
        self._fix_expect(1)
        fix.next_out, fix.kept, fix.forgotten, fix.confirmed, fix.test = 1, Table(), 0, 0, None
        fix.phase, fix.is_new_day = Phase.STARTING if carries else Phase.OPEN, carries
        return discarded

    def _fix_expect(self, number: int) -> None:
        """Set the number that is expected of the member's next message. If that is a step back, the
        member may resend messages that have already run, so note the time up to which resent
        messages must be refused."""
        fix = self.fix
        if number < fix.next_in:
            if fix.taken_us is None:
                fix.taken_us = self._fix_latest_sent_us()
            fix.cutoff_us = fix.taken_us
        fix.next_in = number

    def _fix_latest_sent_us(self) -> int:
        """Return the latest SendingTime that any message which has arrived can have."""
        return self.context.time_ns // 1_000 + CLOCK_SKEW_MAX_S * 1_000_000

    def _fix_tell_operator(self, sentence: str) -> None:
        self.context.emit(FixHangUp(NOBODY, f"{self.key}: {sentence}"[:TEXT_MAX]), to=())

    @property
    def _fix_cls(self) -> Any:
        """The session's class, through which the messages of its timers are made."""
        return self.__class__


def fields(*pairs: tuple[int, object]) -> str:
    """Write the fields of an administrative message, without those that have no value."""
    present = ((tag, str(value)) for tag, value in pairs if value not in (None, ""))
    return "".join(f"{tag}={printable(text[:TEXT_MAX])}{SOH}" for tag, text in present)


def _as_possible_resend(body: str) -> str:
    if (flag := header_fields(body).get(Tag.POSS_RESEND)) is not None:
        body = f"{SOH}{body}".replace(f"{SOH}{Tag.POSS_RESEND}={flag}{SOH}", SOH, 1)[1:]
    return fields((Tag.POSS_RESEND, "Y")) + body
