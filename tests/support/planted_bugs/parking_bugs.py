"""Ten bugs of lateness in parking.py, each with a short history that shows it.

None shows while timers are punctual, and jobs end before the next timer."""

from datetime import timedelta

from . import Bug, Call, Outage

HOUR = timedelta(hours=1)
DAY = timedelta(days=1)
CATCH_UP = timedelta(0)
SET_UP = [Call("Town.open", "ely"), Call("Driver.register", "ann", town="ely")]
HOLD = Call("Bay.hold", 1, driver="ann")
ARRIVE = Call("Bay.arrive", 1)
SUBSCRIBE = Call("SeasonTicket.subscribe", "ann")
CANCEL = Call("SeasonTicket.cancel", "ann")
INVITE = Call("Driver.invite_guest", "ann", hours=5)

BUGS = {
    "missed_nights_bill_the_same_day": Bug(
        "self.context.due.date() - DAY",
        "self.context.now.date() - DAY",
        [*SET_UP, Outage(2 * DAY), CATCH_UP],
    ),
    "night_is_skipped_while_a_job_runs": Bug(
        "    def close_day(self) -> None:\n",
        "    def close_day(self) -> None:\n        if self.open_runs:\n            return\n",
        [*SET_UP, Outage(2 * DAY), CATCH_UP, DAY],
    ),
    "visit_reads_the_latest_day": Bug(
        "        self.first_billed = self.first_billed or day\n",
        "        day = Town.at(self.town).last_day\n"
        "        self.first_billed = self.first_billed or day\n",
        [*SET_UP, Outage(2 * DAY), CATCH_UP],
    ),
    "timer_resets_the_daily_limit": Bug(
        "\n"
        "    @command\n"
        "    def invite_guest(self, hours: int) -> None:\n"
        "        today = self.context.now.date()\n"
        "        if self.guest_day != today:\n"
        "            self.guest_day = today\n"
        "            self.guest_hours = 0\n",
        '        self.context.schedule(Driver.reset_guest_hours(), "0 0 * * *")\n'
        "\n"
        "    @timer\n"
        "    def reset_guest_hours(self) -> None:\n"
        "        self.guest_hours = 0\n"
        "\n"
        "    @command\n"
        "    def invite_guest(self, hours: int) -> None:\n"
        "        today = self.context.now.date()\n",
        [*SET_UP, Outage(DAY), INVITE, CATCH_UP, INVITE],
    ),
    "missed_renewals_are_free": Bug(
        "every=DAY)",
        "every=DAY, catch_up=False)",
        [*SET_UP, SUBSCRIBE, Outage(2 * DAY + HOUR), CATCH_UP, DAY],
    ),
    "cancelling_drops_overdue_renewals": Bug(
        "        while self.paid_until < self.context.now:\n            self.charge_day()\n",
        "",
        [*SET_UP, SUBSCRIBE, Outage(DAY + HOUR), CANCEL],
    ),
    "overdue_hold_is_overwritten": Bug(
        "        if self.hold_is_over():\n"
        "            self.end_hold()\n"
        '        require(self.state == "free", ',
        '        require(self.state == "free" or self.hold_is_over(), ',
        [*SET_UP, HOLD, Outage(HOUR), HOLD],
    ),
    "car_arrives_after_its_hold": Bug(
        '        require(not self.hold_is_over(), "the hold is over")\n',
        "",
        [*SET_UP, HOLD, Outage(HOUR), ARRIVE],
    ),
    "meter_loses_its_ticks": Bug(
        "at=self.context.due + HOUR",
        "after=HOUR",
        [*SET_UP, HOLD, ARRIVE, Outage(2 * HOUR), CATCH_UP, 2 * HOUR],
    ),
    "stay_ends_when_its_timer_fires": Bug(
        "self.context.due - self.arrived_at",
        "self.context.now - self.arrived_at",
        [*SET_UP, HOLD, ARRIVE, Outage(3.75 * HOUR), CATCH_UP],
    ),
}
