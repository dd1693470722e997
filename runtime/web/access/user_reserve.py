"""Keeps the last part of each shared limit for users and back ends, by refusing guests first.

A *guest* is a visitor who is not logged in. Guests can take any number of identities, so no quota
per caller bounds them all. Nor does the state record which caller a timer or a byte of memory
belongs to. So only the total usage counts, which the leader reports each time that the web server
polls it.

Guarantees: a refused command never reaches the log, so no replicated verdict depends on this. A
command that has run still gets its reply. Commands that are sent before the next report still run,
and may use some of the reserve; guest_window.py limits them.
"""

from collections.abc import Callable

from attrs import asdict, define, field

from ....actors.system_messages.web_requests import SharedUsage
from .principal import Principal

UNANSWERED_MAX = 4
"""How many commands a guest may have without a confirmed reply while memory is short. A session
keeps each such reply in memory, even a refusal."""
NAMES = {"timers": "timers and effects", "wills": "commands for leaving"}


@define(eq=False)
class UserReserve:
    """Says what is scarce now. The gate asks only for the clients to whom it applies."""

    percent: int
    warn: Callable[[str], None]
    _scarce: set[str] = field(factory=set[str], init=False)
    """The fields of SharedUsage of which only the reserve is left."""

    def follow(self, usage: SharedUsage | None) -> None:
        """Take the leader's report."""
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

    def applies_to(self, principal: Principal) -> bool:
        """Whether the principal is kept out of a reserve."""
        return self.percent > 0 and not principal.caller

    @property
    def refuses_commands(self) -> bool:
        """Whether guests' commands are refused. All of them are, since any command might use what
        is scarce."""
        return bool(self._scarce - {"sessions"})

    @property
    def refuses_lasting_sessions(self) -> bool:
        """Whether guests are refused sessions that cannot be evicted."""
        return "sessions" in self._scarce

    def refuses_window(self, unanswered: int) -> bool:
        """Whether a page has to confirm earlier replies before its next command."""
        return "memory" in self._scarce and unanswered > UNANSWERED_MAX

    def is_reached(self, used: int, limit: int) -> bool:
        """Whether only the reserve is left of a limit of the web server itself."""
        return 100 * used >= (100 - self.percent) * limit
