"""The part of a FIX session that ends its connection and its trading day.

The *member* is the counterparty, and the *numbers* are the sequence numbers of the two directions.
A message is *confirmed* once the member has answered a later TestRequest. A *probe* is a
TestRequest that is sent for that purpose.

Both sides restart their numbers at the end of the day, each by its own clock. So nobody can log on
within a margin of that time. Such a Logon gets no answer, which leaves the member's numbers as they
are. Meanwhile both sides restart, and the messages that the member has not confirmed are queued for
the next day.

A day ends in these steps:

1. `_fix_plan_day` sets the timer `fix_close` for the end of the day.
2. If the member is connected then, `_fix_close` sends a last probe and a Logout. The connection ends
   when the member answers, or when the timer `fix_give_up` fires.
3. Once there is no connection, `_fix_end_day_if_due` restarts the numbers and calls `day_ended`.
"""

from datetime import UTC, datetime, timedelta
from typing import ClassVar

from leftfold import timer

from .hours import MARGIN, Hours
from .outbox import TEXT_MAX, Outbox, fields
from .records import FixHangUp, Phase
from .tags import LOGOUT, Tag

LOGOUT_WAIT = timedelta(seconds=5)
PROBE_AFTER, LAST_PROBES_AFTER = timedelta(seconds=30), timedelta(seconds=1)
"""The time from sending a message to the probe that confirms it: during the day, and within the
margin."""
EPOCH, MICROSECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(microseconds=1)


class Closing(Outbox):
    """The base of `Session`."""

    hours: ClassVar[Hours | None] = None
    """The trading day, if there is one. Override this with a property for per-member hours."""

    @property
    def is_logged_on(self) -> bool:
        """Whether the member has a connection, and has not been logged out."""
        return self.fix.connection != 0 and self.fix.phase is not Phase.DISMISSED

    def disconnected(self) -> None:
        """Called when the connection ends for any reason. Override it, for example to cancel the
        member's orders."""

    def day_ended(self) -> None:
        """Override this to act after a trading day has ended and sequence numbers are reset."""

    @timer
    def fix_probe(self) -> None:
        """Ask the member to confirm what it has received, so that the next day need not repeat
        it."""
        self.fix.is_probing = False
        if self.fix.connection and not self.fix.phase:
            self._fix_test()
            self._fix_plan_day()

    @timer
    def fix_close(self, ends_ns: int) -> None:
        """End the day that was planned to end at `ends_ns`, unless the hours have changed since."""
        if ends_ns != self.fix.ends_ns:
            return
        if self._fix_hours() is None:
            self.fix.ends_ns = 0
        else:
            self._fix_close()

    @timer
    def fix_give_up(self, connection: int) -> None:
        """Close the connection if the member still has not answered our Logout."""
        if self._fix_is_current(connection):
            self._fix_tell_operator("It did not answer our Logout")
            self._fix_end("")
        elif not self.fix.connection:
            self._fix_end_day_if_due()

    def _fix_is_current(self, connection: int) -> bool:
        return connection == self.fix.connection != 0

    # Logout

    def _fix_is_leaving(self) -> bool:
        """Return whether we have sent a Logout, and are waiting for the answer."""
        return self.fix.phase >= Phase.CLOSING

    def _fix_leave(self, reason: str, phase: Phase) -> None:
        """Send a Logout, and wait for the answer."""
        fix = self.fix
        if not self._fix_is_leaving():
            self._fix_send(LOGOUT, fields((Tag.TEXT, reason)))
            self.context.set_timer(self._fix_cls.fix_give_up(fix.connection), after=LOGOUT_WAIT)
        fix.phase, fix.logout_reason, fix.latest = phase, reason[:TEXT_MAX], {}

    def _fix_drop(self, reason: str) -> None:
        """Send a Logout, and close the connection at once."""
        if self.fix.connection:
            if not self._fix_is_leaving():
                self._fix_send(LOGOUT, fields((Tag.TEXT, reason)))
            self._fix_end(reason)

    def _fix_end(self, reason: str) -> None:
        """End the connection without a Logout, tell the app, and end the day if that is due."""
        was_logged_on = self.is_logged_on
        self._fix_note_numbers_in_use()
        self._fix_hang_up(reason)
        if was_logged_on:
            self.disconnected()
        self._fix_end_day_if_due()

    def _fix_hang_up(self, reason: str) -> None:
        """Tell the acceptor to close the connection, and forget the connection."""
        fix = self.fix
        self.context.emit(FixHangUp(fix.connection, fix.logout_reason or reason[:TEXT_MAX]), to=())
        fix.connection, fix.challenger, fix.logout_reason, fix.latest, fix.test = 0, 0, "", {}, None
        if self._fix_is_leaving():
            fix.phase = Phase.OPEN

    # The trading day

    def _fix_hours(self) -> Hours | None:
        """Return the session's trading hours, or None. The type is checked because a subclass that
        was written before `Hours` existed may have its own field of that name."""
        hours = self.hours
        return hours if isinstance(hours, Hours) else None

    def _fix_margin_ns(self) -> int:
        hours = self._fix_hours()
        return duration_ns(hours.margin if hours else MARGIN)

    def _fix_is_closed(self) -> bool:
        """Return whether logons are refused now. That includes the margin around the end of a day,
        when a Logon would not show which day's numbers it has."""
        hours, now, fix = self._fix_hours(), self.context.now, self.fix
        if self.context.time_ns < fix.closed_until_ns or fix.phase is Phase.CLOSING:
            return True
        if hours is None:
            return False
        day = hours.day(now)
        return not day.first_logon <= now < day.end - hours.margin

    def _fix_plan_day(self) -> None:
        """Set the timer for the end of the current trading day, unless it is set or overdue."""
        fix, hours = self.fix, self._fix_hours()
        if hours is not None and not 0 < fix.ends_ns <= self.context.time_ns:
            ends_ns = duration_ns(hours.day(self.context.now).end - EPOCH)
            if ends_ns != fix.ends_ns:
                fix.ends_ns = ends_ns
                self.context.set_timer(self._fix_cls.fix_close(ends_ns), at_ns=ends_ns)

    def _fix_watch(self) -> None:
        """Plan a probe, since something has been sent that the member should confirm before the day
        ends."""
        fix, now_ns = self.fix, self.context.time_ns
        if fix.connection or not fix.ends_ns:
            self._fix_plan_day()
        if fix.connection and fix.ends_ns and not fix.is_probing:
            # Probe after PROBE_AFTER, or when the margin begins if that is sooner. But always wait
            # at least LAST_PROBES_AFTER.
            last_ns = max(
                fix.ends_ns - self._fix_margin_ns(), now_ns + duration_ns(LAST_PROBES_AFTER)
            )
            fix.is_probing, at_ns = True, min(now_ns + duration_ns(PROBE_AFTER), last_ns)
            self.context.set_timer(self._fix_cls.fix_probe(), at_ns=at_ns)

    def _fix_close(self) -> None:
        """Begin to end the day: send a last probe and a Logout, or end it at once if nobody is
        connected."""
        if not self.fix.connection:
            self._fix_end_day_if_due()
        elif not self._fix_is_leaving():
            self._fix_test()
            self._fix_leave("The trading day has ended", Phase.CLOSING)

    def _fix_end_day_if_due(self) -> None:
        fix = self.fix
        if 0 < fix.ends_ns <= self.context.time_ns:
            fix.closed_until_ns, fix.ends_ns = fix.ends_ns + self._fix_margin_ns(), 0
            self._fix_end_day()

    def _fix_note_numbers_in_use(self) -> None:
        """Remember to which day the numbers belong, in case the session gets hours later."""
        self.fix.closed_until_ns = max(self.fix.closed_until_ns, self.context.time_ns)

    def _fix_end_unplanned_day(self) -> None:
        """End the previous day if no timer has done so. Call this when a Logon shows that the
        member has restarted its numbers. No timer was set if the session got its hours while the
        member was away."""
        fix = self.fix
        hours = self._fix_hours()
        if hours is None or self._fix_is_closed() or self._fix_has_todays_numbers(hours):
            return
        if fix.next_in == 1:  # A new member has had no day to end, but may have reports waiting.
            fix.is_new_day = fix.is_new_day or bool(fix.kept)
        else:
            self._fix_end_day()

    def _fix_has_todays_numbers(self, hours: Hours) -> bool:
        """Return whether the sequence numbers belong to the current day: they were used today, or
        have not been used since the end of a day restarted them."""
        fix = self.fix
        noted = EPOCH + fix.closed_until_ns // 1_000 * MICROSECOND
        traded = EPOCH + (fix.taken_us or 0) * MICROSECOND  # All that leftfold 0.3.0 noted.
        if max(noted, traded) >= hours.day(self.context.now).first_logon:
            return True
        # If the noted time is a day's end plus the margin, nothing has used the numbers since that
        # end.
        close = noted - hours.margin
        return fix.closed_until_ns != 0 and hours.day(close - MICROSECOND).end == close

    def _fix_end_day(self) -> None:
        fix = self.fix
        self._fix_restart(carries=True)
        self._fix_tell_operator(f"Its day has ended. Messages for the next: {len(fix.queued)}")
        self.day_ended()


def duration_ns(duration: timedelta) -> int:
    return duration // MICROSECOND * 1_000
