"""How a client goes on after the cluster has forgotten its session. No I/O.

The cluster forgets a session that sends no command for an hour. Only commands need a session, so
queries and subscriptions are not affected by anything here.

1. Probe: after a quiet period or a suspension of the machine, commands wait until a probe
   (session_resume.py) has shown whether the session still exists. A command that was written to a dead
   connection would be in doubt; the probe finds the dead connection first.
2. Replace: once the cluster says that the session is gone, in reply to the probe or to a command, the
   client takes a new id. It must be certain of that. If the old session still existed, a process
   that resumed it would not find the new session's commands there, and would repeat them.
3. Carry over: a command that cannot have run gets a number in the new session. One that may have run
   fails with SessionExpired, and so do the later commands, which must not overtake it.
4. Open: OPEN is sent as soon as a command waits.

A process may also be one of many that were started from one memory image. If they shared a session,
each would take the others' replies for its own. A process that was started from an image appears to
have been paused, and has lost its connection. So a client that reconnects in step 1 leaves its
session without a probe, provided that every command has an outcome and nobody can resume the
session.

session.py performs the steps.
"""

from collections.abc import Sequence
from math import inf

from attrs import define, field

from .request import Request

QUIET_S = 300.0
"""A session that has been quiet for longer is probed. The cluster keeps it for much longer, which
leaves room for clocks that disagree."""
RESOLUTION_S = 1.0
"""How precisely the quiet period is measured. A busy client checks it only this often."""

IN_DOUBT = (
    "the cluster has forgotten the session while this command, or one before it, had no answer, so "
    "it may have been applied: check before you repeat it. The client goes on with a new session"
)


class LogReplaced(Exception):
    """The cluster still has its old id, but its log ends before the session's last reply."""


@define(eq=False)
class Idleness:
    """The time for which a session has been quiet. It is measured by the wall clock, since the
    monotonic clock stands still while a machine is suspended."""

    checked_s: float
    _checked_monotonic_s: float
    _progress: object = field(default=None, init=False)
    _active_s: float = field(default=-inf, init=False)
    """A time before the session's last answer."""

    def needs_probe(self, now_s: float, monotonic_s: float, progress: object) -> bool:
        """Whether the session has been quiet for long, or the machine was suspended since the last
        check. `progress` changes whenever the session has got an answer."""
        if progress != self._progress:
            self._progress, self._active_s = progress, self.checked_s
        return abs(now_s - self._active_s) > QUIET_S or self.shows_pause(now_s, monotonic_s)

    def shows_pause(self, now_s: float, monotonic_s: float) -> bool:
        """Whether the last check was long ago, or the machine has been suspended since."""
        elapsed_s = now_s - self.checked_s
        suspended_s = elapsed_s - (monotonic_s - self._checked_monotonic_s)
        return abs(elapsed_s) > QUIET_S or abs(suspended_s) > RESOLUTION_S

    def note_check(self, now_s: float, monotonic_s: float) -> None:
        """Record that the client has acted on what `needs_probe` said at this time."""
        self.checked_s, self._checked_monotonic_s = now_s, monotonic_s


def split_at_doubt(
    commands: Sequence[Request], expired: int
) -> tuple[list[Request], list[Request]]:
    """Split the unanswered commands into those that may go into a new session and those that must
    fail.

    `commands` are in order, and `expired` is the request that found the session gone. A session's
    commands run without gaps, so if the first command has not run, none has. A *pinned* command,
    whose caller was told its number in an Unknown, fails all the same, because that number belongs
    to the old session.
    """
    # A filler is an empty command that only uses up a number, so the new session does not need it.
    real = [request for request in commands if not request.filler]
    if real:
        first = real[0]
        # `exposed` means that an earlier copy may be in a log. A command in flight ahead of
        # `expired` may have run just before the session expired.
        may_have_run = first.exposed or (first.in_flight and first.number < expired)
        if may_have_run:
            return [], real
    for at, request in enumerate(real):
        if request.pinned or request.raw:  # A raw request is one that the old session itself made.
            return real[:at], real[at:]
    return real, []
