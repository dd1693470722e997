"""A mirror's connection to PostgreSQL, directly or through a pooler.

Its settings override any that an administrator has made for the database's readers. A pooler may
give each transaction another server process, and that process to other clients. So behind a pooler,
the session leaves no setting and no lock behind.
"""

from collections.abc import Generator, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any
from zlib import crc32

import psycopg
from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.streams.postgresql import LOGIN_REFUSED
from .target import Target

OWN = "_mirror_own"
"""Begins the name of each trigger, index and constraint that the mirror makes."""
SERVER_VERSION_MIN = 15
"""The first version of PostgreSQL with MERGE."""
CONNECT_TIMEOUT_S, NETWORK_TIMEOUT_S = 5, 30
LOCK_TIMEOUT_MS = 250
SETTINGS = {
    "leftfold.mirror": "on",  # The tables' trigger admits no other session.
    "lock_timeout": str(LOCK_TIMEOUT_MS),
    "statement_timeout": "0",
    "transaction_timeout": "0",
    "idle_session_timeout": "60s",
    "idle_in_transaction_session_timeout": "60s",
    "bytea_output": "hex",
    "random_page_cost": "1.1",  # Or a small batch would scan a whole table.
    "work_mem": "64MB",
    "max_parallel_maintenance_workers": "0",
    "jit": "off",
}
SINCE_VERSION = {"transaction_timeout": 17}
"""The first version of PostgreSQL that has a setting, for the settings that some versions lack."""
SET_ALL = "SELECT set_config(name, value, %s) FROM unnest(%s::text[], %s::text[]) s(name, value)"


class Obstacle(Exception):
    """The tables cannot be written now. The mirror reports that, and tries again."""


def quoted(name: str) -> str:
    """Quote a name as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


@define(eq=False)
class Session:
    """A connection to the mirror's schema. Its methods raise psycopg.Error."""

    connection: psycopg.Connection[Any]
    schema: str
    is_pooled: bool = field(default=False, init=False)

    @classmethod
    def open(cls, target: Target) -> Session:
        """Connect. Raises OperatorError if trying again cannot help."""
        try:
            connection = psycopg.connect(
                target.url.encoded,
                autocommit=True,
                # Prepare no statements: a release changes the tables, which makes them stale.
                prepare_threshold=None,
                client_encoding="utf8",
                target_session_attrs=target.url.parameter("target_session_attrs") or "primary",
                fallback_application_name="leftfold mirror",
                connect_timeout=CONNECT_TIMEOUT_S,
                keepalives_idle=NETWORK_TIMEOUT_S,
                tcp_user_timeout=NETWORK_TIMEOUT_S * 1000,
            )
        except psycopg.ProgrammingError:  # The error's text may quote the password.
            raise OperatorError("Write --to as postgresql://USER@HOST:PORT/DATABASE.") from None
        except psycopg.OperationalError as error:
            if refusal := LOGIN_REFUSED.search(str(error)):
                advice = "Correct the URL, or PGPASSWORD."
                raise OperatorError(f"{target.url.location}: {refusal[0]}. {advice}") from None
            raise
        session = cls(connection, target.schema)
        try:
            session._prepare(target)
        except BaseException:
            connection.close()
            raise
        return session

    def _prepare(self, target: Target) -> None:
        server = self.connection.info
        if server.server_version < SERVER_VERSION_MIN * 10_000:
            raise OperatorError(f"A mirror needs PostgreSQL {SERVER_VERSION_MIN} or later.")
        if server.parameter_status("server_encoding") != "UTF8":
            raise OperatorError(
                f"{target.url.location} cannot hold every string. Use a database that was created "
                "with: createdb --encoding UTF8 --template template0"
            )
        self.connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
        self.connection.read_only = False
        # A pooler makes up the process id that it gives its client, so that differs from the
        # server's.
        self.is_pooled = self.value("SELECT pg_backend_pid()") != server.backend_pid
        if not self.is_pooled:
            self._configure()

    def _configure(self) -> None:
        """Apply SETTINGS: to the whole session, or behind a pooler only to the current
        transaction."""
        version = self.connection.info.server_version // 10_000
        names = [name for name in SETTINGS if SINCE_VERSION.get(name, 0) <= version]
        self.run(SET_ALL, [self.is_pooled, names, [SETTINGS[name] for name in names]])

    def qualified(self, name: str) -> str:
        """The identifier of something in the mirror's schema."""
        return f"{quoted(self.schema)}.{quoted(name)}"

    def run(
        self, statement: str, arguments: Sequence[object] | Mapping[str, object] | None = None
    ) -> psycopg.Cursor[Any]:
        """Execute a statement."""
        return self.connection.execute(statement.encode(), arguments)

    def value(self, statement: str, *arguments: object) -> Any:
        """The first value of a statement's first row; None without rows."""
        row = self.run(statement, arguments or None).fetchone()
        return row[0] if row else None

    def oid(self, identifier: str) -> int | None:
        """Return the oid of a table or a view, or None if there is none."""
        return self.value("SELECT to_regclass(%s)::oid", identifier)

    def copy(self, target: str, chunks: Iterable[str]) -> None:
        """Add lines to a table."""
        with self.connection.cursor().copy(f"COPY {target} FROM STDIN".encode()) as copy:
            for chunk in filter(None, chunks):
                copy.write(chunk.encode())

    @contextmanager
    def transaction(self) -> Generator[None]:
        """Run the block in a transaction, which commits unless the block raises."""
        with self.connection.transaction():
            if self.is_pooled:
                self._configure()
            yield

    def savepoint(self, *, is_trial: bool = False) -> AbstractContextManager[object]:
        """Return a block within a transaction that is undone if it raises, or if it is only a
        trial."""
        return self.connection.transaction(force_rollback=is_trial)

    def try_lock(self) -> bool:
        """Become the schema's one mirror, unless another is. Not for a pooled session."""
        return self.value("SELECT pg_try_advisory_lock(%s)", self._lock_key)

    def try_lock_for_transaction(self) -> bool:
        """Try to take the mirror's lock until the commit. `try_lock` takes the same lock for a
        whole session. If this session has done so, this call succeeds too, and if another has, it
        fails.
        """
        return self.value("SELECT pg_try_advisory_xact_lock(%s)", self._lock_key)

    def unlock(self) -> None:
        """Let another mirror take over."""
        self.run("SELECT pg_advisory_unlock_all()")

    @property
    def _lock_key(self) -> int:
        return crc32(f"leftfold mirror {self.schema}".encode())
