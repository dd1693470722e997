"""Keeps the last part of each shared limit for users and back ends, by refusing guests first.

Guests can take any number of identities, so no quota per caller bounds them all. Nor does the state
say whose timer or byte it holds. So only the total counts, which the leader reports at each poll.

Guarantees: a refused command never reaches the log, so no replicated verdict depends on this. One that
has run still gets its reply. What is sent before the next report runs, and comes out of the reserve;
guest_window.py bounds that.
"""

from collections.abc import Callable

from attrs import asdict, define, field

from ...actors.system_messages.web_requests import SharedUsage
from .principal import Principal

NO_ROOM_FOR_GUESTS = "There is no room for guests at the moment: log in, or try again later."
UNMARKED_WILL = (
    "The web server has --user-reserve-percent, so a guest's leave command needs `leaves=True`: "
    "mark the command if it creates no data, or log in."
)
UNANSWERED_MAX = 4
"""A guest's window while memory is short. A session keeps each unconfirmed reply, even a refusal."""
NAMES = {"timers": "timers and effects", "wills": "commands for leaving"}


@define(eq=False)
class UserReserve:
    """Says what guests may not do now. With a `percent` of 0, it refuses nothing."""

    percent: int
    warn: Callable[[str], None]
    _scarce: set[str] = field(factory=set[str], init=False)
    """The fields of SharedUsage of which only the reserve is left."""

    def follow(self, usage: SharedUsage | None) -> bool:
        """Take the leader's report. Returns whether another resource has become scarce."""
        before = self._scarce
        used = asdict(usage) if usage else {}
        self._scarce = {name for name in used if used[name] >= 100 - self.percent}
        for name in sorted(self._scarce - before):
            self.warn(
                f"Guests are refused, since {used[name]}% of the limit on {NAMES.get(name, name)} is "
                f"in use, and --user-reserve-percent is {self.percent}."
            )
        if before and not self._scarce:
            self.warn("There is room for guests again.")
        return not self._scarce <= before

    def applies_to(self, principal: Principal) -> bool:
        """Whether the principal is kept out of a reserve."""
        return self.percent > 0 and not principal.caller

    def refuses_command(self, principal: Principal, *, is_leaving: bool) -> bool:
        """Any command might use what is scarce. But a guest who is present must be able to leave."""
        return self.applies_to(principal) and not is_leaving and bool(self._scarce - {"sessions"})

    def refuses_will(self, principal: Principal, *, is_marked: bool) -> bool:
        """A will runs later, whatever is scarce then. Only `leaves=True` says that it needs no room."""
        return self.applies_to(principal) and not is_marked

    def refuses_lasting_session(self, principal: Principal) -> bool:
        """Only older scripts ask for a session that cannot be evicted."""
        return self.applies_to(principal) and "sessions" in self._scarce

    def needs_confirmation(self, principal: Principal, unanswered: int) -> bool:
        """Whether a page has to confirm earlier replies before its next command."""
        is_limited = "memory" in self._scarce and self.applies_to(principal)
        return is_limited and unanswered > UNANSWERED_MAX

    def refuses_another(self, principal: Principal, count: int, count_max: int) -> bool:
        """For a limit of the web server itself, of which `count` are in use."""
        return self.applies_to(principal) and 100 * count >= (100 - self.percent) * count_max
