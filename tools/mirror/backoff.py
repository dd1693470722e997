"""Decides when the mirror tries again after a failed write, so that a lasting obstacle costs
little.

The mirror writes to PostgreSQL in *batches*, each one transaction. An *obstacle* is something in
the database that makes a batch fail, such as a user's constraint. Some obstacles show only when the
rows are written, and each such attempt leaves dead rows and WAL behind. So the pauses grow until
attempts take a hundredth of the time. A pause ends early when the *circumstances* change: the
build, the last batch, or the objects that users have put on the tables.
"""

import time

from attrs import define

from .session import Session, quoted

RETRY_S, PAUSE_MAX_S = 2.0, 600.0
GROWTH, PAUSE_PER_ATTEMPT = 4, 100
# Changing a row of the catalog gives it a new xmin, so the sum changes with any change of these
# objects.
OBJECTS = """
WITH tables AS (SELECT oid, xmin FROM pg_class WHERE relnamespace = to_regnamespace(%s))
SELECT sum(xmin::text::bigint) FROM (
    SELECT xmin FROM tables
    UNION ALL SELECT xmin FROM pg_attribute WHERE attrelid IN (SELECT oid FROM tables)
    UNION ALL SELECT xmin FROM pg_depend WHERE refobjid IN (SELECT oid FROM tables)
    UNION ALL SELECT xmin FROM pg_database WHERE datname = current_database()
    UNION ALL SELECT xmin FROM pg_trigger WHERE tgrelid IN (SELECT oid FROM tables)
    UNION ALL SELECT p.xmin FROM pg_proc p JOIN pg_trigger ON tgfoid = p.oid
    WHERE tgrelid IN (SELECT oid FROM tables)
) AS versions"""


def version_of_objects(session: Session) -> object:
    """Return a value that changes when somebody alters the tables, or adds or drops something that
    depends on them."""
    return session.value(OBJECTS, quoted(session.schema))


@define(eq=False)
class Backoff:
    """The failures since the last batch that was written."""

    problem: str = ""
    """The problem of the last failure."""
    _circumstances: object = None
    _pause_s: float = 0.0
    _due_s: float = 0.0

    def note_failure(self, problem: str, circumstances: object, attempt_s: float) -> None:
        """Begin a pause after a failed attempt that took `attempt_s`. The pause is GROWTH times the
        last one, but at most PAUSE_PER_ATTEMPT times the attempt.
        """
        affordable_s = min(PAUSE_PER_ATTEMPT * attempt_s, PAUSE_MAX_S)
        self._pause_s = max(RETRY_S, min(GROWTH * self._pause_s, affordable_s))
        self._due_s = time.monotonic() + self._pause_s
        self.problem, self._circumstances = problem, circumstances

    def is_due(self, circumstances: object) -> bool:
        """Whether to try again now."""
        return circumstances != self._circumstances or time.monotonic() >= self._due_s
