"""A FIX session as an actor: its logon, its incoming sequence, and what apps and operators can do.

The *member* is the counterparty. An *acceptor* (runtime/fix/) is a process that has the member's
socket, and turns its messages into the `fix_` commands below. Most of those return the next
sequence number that the session expects, or ENDED or WAIT (records.py).

Accepting a member's message, acting on it and numbering the answers are one transaction, so nothing
is taken or numbered twice, whichever acceptor or leader dies. Only the message that is next in
sequence has any effect. The acceptor (runtime/fix/) holds those that come early, and sends them
again in their turn. If the sequence numbers are reset, the member may resend messages that have
already run. Its own timestamps show which those may be, and they are refused.

Each connection has an id, and commands from any but the current one are ignored. Messages leave as
private events, to which the acceptor adds the rest of the header and the checksum. Acceptors of
other versions of leftfold send these commands too, so their arguments never change.

If a second connection logs on, the first may be dead without anyone knowing. So the session sends a
*challenge* to the first connection's acceptor, and turns the second away only if that is answered.

`self.fix` has the session's stored fields (records.py). Those that recur below:

- `connection` is the id of the current connection, or 0 if there is none.
- `next_in` and `next_out` are the next sequence numbers from and to the member.
- `kept` has the sent messages that can be resent, by number, and `queued` those that have yet to be
  sent. An item of either has its time at position 2.
- `forgotten` is the last number that was dropped from `kept`, and `confirmed` the last that the
  member is known to have received.
"""

from datetime import timedelta
from typing import ClassVar

from leftfold import Rejected, command, query, timer

from .closing import EPOCH, MICROSECOND, Closing, duration_ns
from .messages import Layout, layout_of
from .outbox import TEXT_MAX, fields
from .records import (
    BODY_BYTES_MAX,
    CHALLENGE,
    ENDED,
    UNAVAILABLE,
    WAIT,
    BusinessReject,
    FixHangUp,
    FixOutgoing,
    Header,
    Page,
    Phase,
    SessionStatus,
)
from .tags import (
    BUSINESS_REJECT,
    HEARTBEAT,
    LOGON,
    LOGOUT,
    REJECT,
    RESEND_REQUEST,
    SEQUENCE_RESET,
    TEST_REQUEST,
    Tag,
)
from .values import REASON_TEXTS, Reason

PAGE_NUMBERS, PAGE_BYTES = 1_000, 256 << 10
"""One command resends at most this much."""
NUMBER_MAX, LISTED_MAX = 10**9, 200
CHALLENGES_MAX = 10
"""How many challenges an acceptor may ignore before its connection gives way to a new one. They are
counted rather than timed, since log time also passes while no acceptor can reach the cluster."""


class Session(Closing):
    """The base class for an actor that represents one member (a FIX counterparty). Its key is the
    member's CompID.

        class Member(fix.Session):
            logons: int = 0

            def connected(self) -> None:
                self.logons += 1

    A subclass may have fields and commands like any actor. Names that begin with `fix` or `_fix`
    are reserved. Put `allow=` on individual methods. A class-wide rule would also restrict the
    acceptor (`leftfold fix`).
    """

    kept_max: ClassVar[int] = 100_000
    """How many sent messages are kept for resending. Older messages are skipped in a resend."""
    conflation: ClassVar[timedelta] = timedelta(milliseconds=50)
    """The minimum interval between messages that `publish` sends on the same topic."""

    # For applications

    def send(self, message: object) -> None:
        """Send the member a message, from any actor: `Member.at("BANK").send(report)`.

        A disconnected member gets the message after logging on again. Resetting the sequence
        numbers during the trading day discards the queued message.
        """
        layout = layout_of(type(message))
        body = _body(layout, message)
        if layout.is_resent:
            self._fix_post(layout.type, body)
            if self.hours is not None and not self.fix.is_probing:
                self._fix_watch()
        elif not self._fix_is_leaving():
            self._fix_send(layout.type, body)

    def publish(self, topic: str, message: object) -> None:
        """Send an update, such as a price, that supersedes the previous message on this topic.

        Only a topic's last message in each `conflation` interval is sent. Published messages are
        never resent.
        """
        layout, fix = layout_of(type(message)), self.fix
        if fix.connection and not self._fix_is_leaving():
            fix.latest[topic] = layout.type, _body(layout, message)
            if not fix.is_conflating:
                self._fix_conflate()

    def log_out(self, reason: str = "") -> None:
        """Send a Logout, if the member is logged on. The member's later messages are rejected.

        The connection closes when the member answers, or after 5 s. Until then the member can ask
        for resends.
        """
        if self.is_logged_on:
            self._fix_leave(reason, Phase.DISMISSED)
            self.disconnected()

    def reset_numbers(self) -> int:
        """Log the member out, restart both sequences at 1, and drop the messages kept for resends.

        Returns how many of those messages the member may have missed. For a daily reset, use
        `hours`.
        """
        self._fix_drop("The session has ended")
        return self._fix_reset("The numbers were reset")

    @command(frees=True)
    def forget_sent(self, older_than: timedelta = timedelta(0)) -> int:
        """Drop the copies of sent messages that are at least this old, and return their count.

        The member stays logged on, and sequence numbers are not reset. Dropped messages cannot be
        resent, even if the member never received them.
        """
        fix, count = self.fix, len(self.fix.kept) + len(self.fix.queued)
        cutoff_ns = self.context.time_ns - duration_ns(older_than)
        for number in [number for number, kept in fix.kept.items() if kept[2] <= cutoff_ns]:
            del fix.kept[number]
            fix.forgotten = number
        for key in [key for key, queued in fix.queued.items() if queued[2] <= cutoff_ns]:
            del fix.queued[key]
        return count - len(fix.kept) - len(fix.queued)

    def connected(self) -> None:
        """Override this to act after a logon. Raising `Rejected` refuses the logon."""

    # For operators

    @query
    def fix_status(self) -> SessionStatus:
        """The session's sequence numbers, and the end of its trading day."""
        fix = self.fix
        ends = EPOCH + fix.ends_ns // 1_000 * MICROSECOND if fix.ends_ns else None
        numbers = fix.next_in, fix.next_out, fix.confirmed, len(fix.kept), len(fix.queued)
        return SessionStatus(self.key, self.is_logged_on, *numbers, ends)

    @command(frees=True)
    def fix_sessions(self, after: str = "") -> list[SessionStatus]:
        """The status of up to 200 sessions whose keys sort later than `after`. Call it with the
        empty string as the actor's key."""
        keys = sorted(each.key for each in self._fix_cls.all() if each.key > after)
        statuses = [self._fix_cls.at(key).fix_status() for key in keys[:LISTED_MAX]]
        if not self.key:
            self.context.delete()
        return statuses

    @command(internal=True, frees=True)
    def fix_log_out(self, reason: str = "Logged out by the operator") -> None:
        """A command that logs the member out, as `log_out` does. The member may log on again."""
        if not self.is_logged_on:
            raise Rejected(f"{self.key} is not logged on")
        self._fix_tell_operator("The operator logged it out")
        self.log_out(reason)

    @command(internal=True, frees=True)
    def fix_reset(self) -> int:
        """A command that calls `reset_numbers`."""
        self._fix_check_known()
        return self.reset_numbers()

    @command(internal=True)
    def fix_end_day(self) -> None:
        """End the trading day now, as if it were closing time."""
        self._fix_check_known()
        self._fix_tell_operator("The operator ended its day")
        self.fix.ends_ns = self.context.time_ns
        self._fix_close()

    @command(internal=True)
    def fix_set_numbers(self, next_in: int | None = None, next_out: int | None = None) -> None:
        """Log the member out, and set one or both sequence numbers. Stored messages numbered
        `next_out` or higher are sent again."""
        given = [number for number in (next_in, next_out) if number is not None]
        if not given or not all(1 <= number <= NUMBER_MAX for number in given):
            raise Rejected(f"give next_in, next_out or both, from 1 to {NUMBER_MAX:,}")
        self._fix_drop("The sequence numbers are being changed")
        fix = self.fix
        before = f"{fix.next_in} in and {fix.next_out} out"
        self._fix_expect(next_in or fix.next_in)
        if next_out is not None:
            if again := self._fix_kept_after(next_out - 1):
                self._fix_queue_again(again)
            for number in [number for number in fix.kept if number >= next_out]:
                del fix.kept[number]
            fix.next_out, last = next_out, next_out - 1
            fix.forgotten, fix.confirmed = min(fix.forgotten, last), min(fix.confirmed, last)
        if not self._fix_is_closed():
            self._fix_note_numbers_in_use()
        after = f"{fix.next_in} in and {fix.next_out} out"
        self._fix_tell_operator(f"The operator changed the next numbers from {before} to {after}")

    def _fix_check_known(self) -> None:
        """Reject an operator's command for a session that was never used, so that a mistyped CompID
        does not create one."""
        fix = self.fix
        if fix.next_in == fix.next_out == 1 and fix.taken_us is None and not fix.is_new_day:
            raise Rejected(f"{self.key} has no session")

    # For acceptors. The commands with `frees=True` keep nothing, so they are taken even while
    # memory is full.

    @command
    def fix_logon(self, header: Header, heartbeat_s: int, reset: bool, is_asked: bool) -> int:
        """Handle a Logon. `reset` restarts the numbers, and `is_asked` says that the member has
        asked for that with ResetSeqNumFlag, rather than the acceptor's options."""
        return self._fix_log_on(header, heartbeat_s, reset, is_asked, 0)

    @command
    def fix_resume(
        self, header: Header, heartbeat_s: int, reset: bool, is_asked: bool, next_expected: int
    ) -> int:
        """Handle a Logon with NextExpectedMsgSeqNum. The acceptor then asks for what the member
        lacks."""
        return self._fix_log_on(header, heartbeat_s, reset, is_asked, next_expected)

    @command(frees=True)
    def fix_refuse_logon(self, header: Header, reason: str) -> int:
        """Refuse an invalid Logon. If another connection is open, the refusal must not use up one
        of its sequence numbers, and so is no Logout."""
        if self.fix.connection or self._fix_is_closed():
            return self._fix_turn_away(header, reason)
        return self._fix_refuse_logon(header, reason)

    @command(internal=True)
    def fix_open(
        self, header: Header, heartbeat_s: int, reset: bool, is_asked: bool, next_expected: int = 0
    ) -> None:
        """Do the part of a logon that is rolled back if `connected` raises."""
        fix, is_new = self.fix, not self.fix.connection
        if fix.taken_us is None and fix.next_in == 1:
            fix.taken_us = 0
        if reset and (fix.is_new_day or self._fix_is_closed()):  # The member's own end of the day.
            self._fix_restart(carries=True)
        elif reset:
            self._fix_reset("Its Logon reset the numbers")
        fix.connection, fix.answers_challenges = header.connection, header.sent_us > 0
        fix.next_in += (is_in_turn := header.number == fix.next_in)
        fix.confirmed = max(next_expected - 1, 0) if next_expected else fix.confirmed
        answer = fields(
            (Tag.ENCRYPT_METHOD, 0),
            (Tag.HEART_BT_INT, heartbeat_s),
            (Tag.RESET_SEQ_NUM_FLAG, "Y" if is_asked else None),
            (Tag.NEXT_EXPECTED_MSG_SEQ_NUM, fix.next_in if next_expected else None),
        )
        self._fix_send(LOGON, answer)
        self._fix_note_numbers_in_use()
        self._fix_watch()
        if is_in_turn:
            self._fix_fall_in_step()
        if is_new:
            self.connected()

    @command(frees=True)
    def fix_alive(self, connection: int) -> int:
        """Take an acceptor's answer to a challenge, and turn away the connection that was
        waiting."""
        fix = self.fix
        if not self._fix_is_current(connection):
            return ENDED
        if fix.challenger:
            self.context.emit(FixHangUp(fix.challenger, "Already logged on"), to=())
            fix.challenger = 0
        return fix.next_in

    @command(frees=True)
    def fix_heartbeat(self, header: Header, test_id: str | None = None) -> int:
        """Handle a TestRequest, or any message that only uses up its number."""
        if self._fix_take(header):
            self._fix_fall_in_step()
            if test_id is not None:
                self._fix_send(HEARTBEAT, fields((Tag.TEST_REQ_ID, test_id)))
        return self._fix_expected(header)

    @command(frees=True)
    def fix_confirm(self, header: Header, test_id: str) -> int:
        """Handle a Heartbeat that answers a TestRequest, and so confirms the messages before
        that."""
        fix = self.fix
        if self._fix_take(header):
            if fix.test and fix.test[0] == test_id:
                fix.confirmed, fix.test = fix.test[1], None
                fix.is_new_day = fix.phase is Phase.STARTING
            self._fix_fall_in_step()
        return self._fix_expected(header)

    @command(frees=True)
    def fix_sequence_reset(self, header: Header, number: int, is_gap_fill: bool) -> int:
        """Handle a SequenceReset. A gap fill must come in its turn, while a reset may have any
        number."""
        if self._fix_take(header) if is_gap_fill else self._fix_is_current(header.connection):
            if number < self.fix.next_in:
                self._fix_send(REJECT, _reject(header, SEQUENCE_RESET, Reason.OUT_OF_RANGE))
            else:
                self.fix.next_in = number
                self._fix_fall_in_step()
        return self._fix_expected(header)

    @command(frees=True)
    def fix_logout(self, header: Header) -> int:
        """Answer a Logout, whatever its number. The acceptor has already tried to fill any gap
        before it."""
        if self._fix_is_current(header.connection):
            self.fix.next_in += header.number == self.fix.next_in
            self._fix_drop("")
        return ENDED

    @command
    def fix_reject(
        self, header: Header, type: str, reason: int, tag: int | None, route: dict[int, str]
    ) -> int:
        """Reject a message that breaks the session's rules. `route` has header fields for the
        Reject."""
        fix = self.fix
        if not self._fix_is_current(header.connection):
            return ENDED
        is_fatal, is_reset = reason in (Reason.COMP_ID, Reason.SENDING_TIME), type == SEQUENCE_RESET
        # These cases get their Reject even if the message is out of sequence. Any other message
        # must be the next one.
        if is_fatal or is_reset or (tag == Tag.ORIG_SENDING_TIME and header.number < fix.next_in):
            fix.next_in += header.number == fix.next_in and not is_reset
        elif not self._fix_take(header):
            return self._fix_expected(header)
        body = fields(*sorted(route.items())) + _reject(header, type, reason, tag)
        self._fix_send(REJECT, body, is_kept=True)
        if is_fatal:
            self._fix_drop(REASON_TEXTS[reason])
        return self._fix_expected(header)

    @command
    def fix_refuse(self, header: Header, type: str, reference: str, reason: int, text: str) -> int:
        """Refuse a message that has no handler, or whose command failed and so left its number
        unused."""
        if self._fix_take(header):
            self._fix_refuse(header, type, reference, reason, text)
        return self._fix_expected(header)

    @command(frees=True)
    def fix_resend(self, connection: int, first: int, last: int) -> Page:
        """Resend one page, with gap fills for what is not kept. A `last` of 0 means all."""
        fix = self.fix
        first, last = max(first, 1), min(last or fix.next_out, fix.next_out - 1)
        if not self._fix_is_current(connection) or first > last:
            # The next number is beyond the last, which says that nothing is left to resend.
            return Page(1, 0)
        fix.confirmed = min(fix.confirmed, first - 1)
        # The page ends before `end`. `gap` is the first number that has been neither resent nor
        # covered by a gap fill.
        start = max(first, fix.forgotten + 1)
        gap, end, size = first, min(last + 1, start + PAGE_NUMBERS), 0
        for number in range(start, end):
            if (kept := fix.kept.get(number)) is None:
                continue
            self._fix_fill_gap(gap, number)
            self.context.emit(FixOutgoing(connection, number, *kept), to=())
            gap, size = number + 1, size + len(kept[1])
            if size > PAGE_BYTES:
                end = gap
                break
        self._fix_fill_gap(gap, end)
        return Page(end, last, first <= fix.forgotten)

    @command(frees=True)
    def fix_prompt(self, connection: int, type: str) -> int:
        """Send a Heartbeat, a TestRequest, or a ResendRequest for all that is missing."""
        if not self._fix_is_current(connection):
            return ENDED
        if type == RESEND_REQUEST:
            self._fix_send(type, fields((Tag.BEGIN_SEQ_NO, self.fix.next_in), (Tag.END_SEQ_NO, 0)))
        elif self._fix_is_leaving():
            pass
        elif type == TEST_REQUEST:
            self._fix_test()
        else:
            self._fix_send(HEARTBEAT, "")
        return self.fix.next_in

    @command(frees=True)
    def fix_disconnect(self, connection: int, reason: str, log_out: bool = False) -> int:
        """End a connection that is gone, or that the acceptor is about to close."""
        if self._fix_is_current(connection):
            (self._fix_drop if log_out else self._fix_end)(reason)
        return ENDED

    @command(frees=True)
    def fix_abandon(self, connection: int) -> int:
        """End a connection without calling `disconnected`, so that a failure in that method cannot
        lock the member out."""
        if self._fix_is_current(connection):
            self._fix_send(LOGOUT, fields((Tag.TEXT, "Internal error")))
            self._fix_hang_up("A command of the session failed")
        return ENDED

    @timer
    def fix_flush(self) -> None:
        """Send the published messages that have waited for the end of a conflation interval."""
        self.fix.is_conflating = False
        if self.fix.latest:
            self._fix_conflate()

    # Logon

    def _fix_log_on(
        self, header: Header, heartbeat_s: int, reset: bool, is_asked: bool, next_expected: int
    ) -> int:
        """Decide on a Logon, and return the reply to its acceptor.

        `fault` says what is wrong with the Logon's sequence numbers, or is empty. The Logon then
        meets one of four cases: it came on the current connection; the session is closed;
        another connection is current, and may have to give way; or there is no connection. If it
        gets past these, the session opens, or refuses it with a Logout.
        """
        fix = self.fix
        if not header.connection:
            raise Rejected("a connection's id is never 0")
        if not fix.connection:
            self._fix_end_day_if_due()
            if reset or header.number < fix.next_in:
                self._fix_end_unplanned_day()
        fault = ""
        if not reset and header.number < fix.next_in:
            fault = self._fix_too_low(header)
        elif next_expected > (most := 1 if reset else fix.next_out):
            fault = f"NextExpectedMsgSeqNum too high, expecting {most} but received {next_expected}"
        # On an open connection, the only valid Logon is one that resets the numbers.
        if fix.connection == header.connection:
            if fault or self._fix_is_leaving() or not is_asked:
                self._fix_drop(fault if is_asked else "Already logged on")
                return ENDED
        elif self._fix_is_closed():
            return self._fix_turn_away(header, "The session is closed at this time")
        elif fix.connection:
            if self.is_logged_on and (reply := self._fix_defend(header, reset, fault)) is not None:
                return reply
            self._fix_end("The member has logged on again")
        if not fault:
            try:
                self.fix_open(header, heartbeat_s, reset, is_asked, next_expected)
                return self._fix_expected(header)
            except Rejected as rejected:
                fault = rejected.reason
        return self._fix_refuse_logon(header, fault)

    def _fix_defend(self, header: Header, reset: bool, fault: str) -> int | None:
        """Challenge the current connection, since a second one has sent a Logon. Returns the reply
        to that Logon, or None if the current connection gives way."""
        fix = self.fix
        # An acceptor of leftfold 0.2, which sends no `sent_us`, neither answers a challenge nor
        # waits for the outcome of one. If the new acceptor is that old, it cannot wait. If the
        # current one is, it gives way only to a Logon that continues the numbers.
        if fault or (not header.sent_us if fix.answers_challenges else reset):
            return self._fix_turn_away(header, "Already logged on")
        if fix.challenger != header.connection:
            fix.challenger, fix.challenges = header.connection, 0
        if not fix.answers_challenges or fix.challenges >= CHALLENGES_MAX:
            return None
        fix.challenges += 1
        self.context.emit(FixOutgoing(fix.connection, CHALLENGE, "", ""), to=())
        return WAIT

    def _fix_turn_away(self, header: Header, reason: str) -> int:
        """Close a connection without a Logout. The member's FIX engine would count a Logout in its
        sequence, whatever its number."""
        self.context.emit(FixHangUp(header.connection, reason[:TEXT_MAX]), to=())
        return ENDED

    def _fix_refuse_logon(self, header: Header, reason: str) -> int:
        self.fix.connection = header.connection
        self._fix_send(LOGOUT, fields((Tag.TEXT, reason)))
        self._fix_hang_up(reason)
        return ENDED

    def _fix_fall_in_step(self) -> None:
        """Note that the member follows our numbers, and send what is queued. Until now, the member
        might have skipped those messages."""
        fix = self.fix
        if fix.phase is Phase.STARTING:
            fix.phase = Phase.OPEN
        if not fix.ends_ns:  # The session may have got its hours during this connection.
            self._fix_plan_day()
        if fix.queued:
            self._fix_deliver()
            self._fix_watch()

    # The incoming sequence

    def _fix_expected(self, header: Header) -> int:
        """Return the reply to an acceptor: the next number, or ENDED if its connection is not the
        current one."""
        fix = self.fix
        return fix.next_in if header.connection == fix.connection != 0 else ENDED

    def _fix_take(self, header: Header) -> bool:
        """Use up a message's number, and return True, if it is the next one. A number that is too
        low ends the connection, unless the message is marked as a duplicate."""
        fix = self.fix
        if not header.connection == fix.connection != 0:
            return False
        if header.number == fix.next_in:
            fix.next_in += 1
            return True
        if header.number < fix.next_in and not header.is_duplicate:
            self._fix_drop(self._fix_too_low(header))
        return False

    def _fix_admit(self, header: Header) -> None:
        """Raise Rejected unless a handler may run for this message."""
        fix = self.fix
        if fix.phase and fix.phase is Phase.DISMISSED:
            raise BusinessReject("Not executed: it arrived after our Logout", code=UNAVAILABLE)
        # `taken_us` is the latest sending time among the messages that were taken. A duplicate that
        # was first sent by `cutoff_us`, if that is set, may have run under a former number.
        if header.is_duplicate and header.sent_us <= fix.cutoff_us != 0:
            self._fix_tell_operator(
                f"Message {header.number} is from before a reset, and was refused"
            )
            raise Rejected("Not executed again: it was first sent before the numbers were reset")
        if (sent_us := header.sent_us or self._fix_latest_sent_us()) > (fix.taken_us or 0):
            fix.taken_us = sent_us

    def _fix_too_low(self, header: Header) -> str:
        return f"MsgSeqNum too low, expecting {self.fix.next_in} but received {header.number}"

    def _fix_refuse(
        self, header: Header, type: str, reference: str, reason: int, text: str
    ) -> None:
        body = fields(
            (Tag.REF_SEQ_NUM, header.number),
            (Tag.TEXT, text),
            (Tag.REF_MSG_TYPE, type),
            (Tag.BUSINESS_REJECT_REF_ID, reference),
            (Tag.BUSINESS_REJECT_REASON, reason),
        )
        self._fix_post(BUSINESS_REJECT, body)

    def _fix_conflate(self) -> None:
        fix = self.fix
        for type, body in fix.latest.values():
            self._fix_send(type, body)
        fix.latest, fix.is_conflating = {}, True
        self.context.set_timer(self._fix_cls.fix_flush(), after=self.conflation)

    def _fix_reset(self, what: str) -> int:
        discarded = self._fix_restart(carries=False)
        self._fix_tell_operator(f"{what}. Discarded messages that it may have missed: {discarded}")
        return discarded


def _body(layout: Layout, message: object) -> str:
    """Write a message, and check its size. That must be done now: a message that failed only when
    it is resent would block all later ones."""
    body = layout.write(message)
    if len(body) > BODY_BYTES_MAX:
        name = layout.cls.__qualname__
        raise ValueError(f"{name} has {len(body)} bytes, and at most {BODY_BYTES_MAX} can be sent")
    return body


def _reject(header: Header, type: str, reason: int, tag: int | None = None) -> str:
    return fields(
        (Tag.REF_SEQ_NUM, header.number),
        (Tag.TEXT, REASON_TEXTS.get(reason)),
        (Tag.REF_TAG_ID, tag),
        (Tag.REF_MSG_TYPE, type),
        (Tag.SESSION_REJECT_REASON, reason),
    )
