"""Takes the locks of a mirror's batch before it writes anything, so that a failed wait wastes no
work.

While the mirror waits for an exclusive lock, new readers queue behind it. So the mirror never waits
twice for the same transaction, which may be a dump that takes hours. But each further wait, for
other transactions, is longer. Otherwise short queries that overlap would keep it out forever.
"""

from collections.abc import Collection, Generator, Iterable
from contextlib import contextmanager

import psycopg
from attrs import define, field

from .session import LOCK_TIMEOUT_MS, Obstacle, Session

PATIENCE_MAX_MS, PATIENCE_GROWTH = 16_000, 4
HOLDERS_SHOWN_MAX = 5
HOLDERS = """
SELECT virtualtransaction, pid, application_name
FROM pg_locks LEFT JOIN pg_stat_activity USING (pid)
WHERE granted AND relation = ANY (%s::oid[]) AND mode <> ALL (%s::text[])
    AND pid IS DISTINCT FROM pg_backend_pid()
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
ORDER BY pid"""
ADMITTING_WRITES = "AccessShareLock", "RowShareLock", "RowExclusiveLock", "ShareUpdateExclusiveLock"
"""The lock modes that do not keep another session from writing rows."""


class Locked(Obstacle):
    """Another session has a table. Nothing was written, so the next attempt need not wait."""


def lock_for_writing(session: Session, tables: Collection[str]) -> None:
    """Lock the tables for writing. Readers are not affected. Raises Locked, as while somebody
    builds an index."""
    try:
        with session.savepoint():
            _lock(session, tables, "ROW EXCLUSIVE")
    except psycopg.errors.LockNotAvailable:
        raise _locked_by(_holders(session, tables, ADMITTING_WRITES).values()) from None


@define(eq=False)
class ExclusiveLocks:
    """Takes exclusive locks, and remembers the failed waits since the last successful batch."""

    _patience_ms: int = field(default=LOCK_TIMEOUT_MS, init=False)
    _outlasting: set[str] = field(factory=set[str], init=False)
    """The transactions that still had a lock when the last wait ended."""

    def take(self, session: Session, tables: Collection[str], views: Collection[str] = ()) -> None:
        """Lock the tables, and drop the views. Raises Locked.

        The views come first, because a reader also locks a view before its tables. They are dropped
        rather than locked, because LOCK on a view would also lock every table that it uses.
        """
        if not tables:
            return
        holders = _holders(session, tables)
        if lasting := [text for id, text in holders.items() if id in self._outlasting]:
            raise _locked_by(lasting)
        try:
            with session.savepoint(), _lock_timeout(session, self._patience_ms):
                for view in views:
                    session.run(f"DROP VIEW {view}")
                _lock(session, tables, "ACCESS EXCLUSIVE")
        except psycopg.errors.LockNotAvailable, psycopg.errors.DeadlockDetected:
            holders = _holders(session, tables)
            self._outlasting = set(holders)
            self._patience_ms = min(PATIENCE_GROWTH * self._patience_ms, PATIENCE_MAX_MS)
            raise _locked_by(holders.values()) from None


@contextmanager
def _lock_timeout(session: Session, timeout_ms: int) -> Generator[None]:
    """Set the lock timeout within this block. After an error, the rollback restores the setting."""
    session.run(f"SET LOCAL lock_timeout = {timeout_ms}")
    yield
    session.run(f"SET LOCAL lock_timeout = {LOCK_TIMEOUT_MS}")


def _lock(session: Session, tables: Collection[str], mode: str) -> None:
    if tables:
        session.run(f"LOCK {', '.join(map(session.qualified, sorted(tables)))} IN {mode} MODE")


def _holders(
    session: Session, tables: Collection[str], harmless: Iterable[str] = ()
) -> dict[str, str]:
    """Return a description of each transaction that has a lock on these tables, by the
    transaction's id. Locks in the `harmless` modes do not count.
    """
    oids = [session.oid(session.qualified(name)) for name in tables]
    return {
        id: f"process {pid} ({name or 'unnamed'})" if pid else "a prepared transaction"
        for id, pid, name in session.run(HOLDERS, [oids, list(harmless)])
    }


def _locked_by(holders: Iterable[str]) -> Locked:
    shown = ", ".join(list(holders)[:HOLDERS_SHOWN_MAX]) or "a session"
    return Locked(f"A table is locked by {shown}: waiting until that ends.")
