"""A mirror's connection to PostgreSQL, and the lock that admits one mirror to a schema.

The lock belongs to the session, so it ends with a mirror that dies. PostgreSQL also ends the session
of one that is frozen or cut off, after a minute.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Any
from zlib import crc32

import psycopg
from attrs import frozen

from ...runtime.errors import OperatorError
from ...runtime.streams.postgresql import LOGIN_REFUSED
from .target import Target

SERVER_VERSION_MIN = 15
"""The first with MERGE."""
CONNECT_TIMEOUT_S, NETWORK_TIMEOUT_S = 5, 30
SETTINGS = {
    "leftfold.mirror": "on",  # The tables' trigger admits no other session.
    "lock_timeout": "250ms",  # New readers queue behind an ALTER TABLE that waits.
    "statement_timeout": "0",
    "idle_session_timeout": "60s",
    "idle_in_transaction_session_timeout": "60s",
    "default_transaction_isolation": "read committed",
    "bytea_output": "hex",
    "random_page_cost": "1.1",  # Or a small batch would scan a whole table.
    "work_mem": "64MB",
    "max_parallel_maintenance_workers": "0",
    "jit": "off",
}
LOCK_HOLDERS = """
SELECT DISTINCT pid, application_name
FROM pg_locks JOIN pg_stat_activity USING (pid) JOIN pg_class ON pg_class.oid = relation
WHERE granted AND relnamespace = to_regnamespace(%s) AND datname = current_database()
ORDER BY pid LIMIT 5"""
BLAMING_AN_OBJECT = ("0A000", "2BP01")
"""The SQLSTATEs whose detail names a view or the like. That of others may quote a row."""


class Obstacle(Exception):
    """The tables cannot be written now. The mirror reports that, and tries again."""


def quoted(name: str) -> str:
    """An identifier."""
    return '"' + name.replace('"', '""') + '"'


@frozen
class Session:
    """Its methods raise psycopg.Error."""

    connection: psycopg.Connection[Any]
    schema: str

    @classmethod
    def open(cls, target: Target) -> Session:
        """Connect. Raises OperatorError if trying again cannot help."""
        try:
            connection = psycopg.connect(
                target.url.encoded,
                autocommit=True,
                prepare_threshold=None,  # A release changes the tables.
                client_encoding="utf8",
                fallback_application_name="leftfold mirror",
                connect_timeout=CONNECT_TIMEOUT_S,
                keepalives_idle=NETWORK_TIMEOUT_S,
                tcp_user_timeout=NETWORK_TIMEOUT_S * 1000,
            )
        except psycopg.ProgrammingError:  # Its text may quote the password.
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
        for setting in SETTINGS.items():
            self.run("SELECT set_config(%s, %s, false)", setting)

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

    def copy(self, target: str, chunks: Iterable[str]) -> None:
        """Add lines to a table."""
        with self.connection.cursor().copy(f"COPY {target} FROM STDIN".encode()) as copy:
            for chunk in filter(None, chunks):
                copy.write(chunk.encode())

    def transaction(self) -> AbstractContextManager[object]:
        """Commits unless the block raises."""
        return self.connection.transaction()

    def try_lock(self) -> bool:
        """Become the schema's one mirror, unless another is."""
        key = crc32(f"leftfold mirror {self.schema}".encode())
        return self.value("SELECT pg_try_advisory_lock(%s)", key)

    def unlock(self) -> None:
        """Let another mirror take over."""
        self.run("SELECT pg_advisory_unlock_all()")

    def explain(self, error: psycopg.Error) -> str:
        """The cause of an error, after its transaction was rolled back. It does not raise."""
        if isinstance(error, psycopg.errors.LockNotAvailable):
            with suppress(psycopg.Error):
                rows = self.run(LOCK_HOLDERS, [quoted(self.schema)])
                holders = ", ".join(f"process {pid} ({name or 'unnamed'})" for pid, name in rows)
                return f"A table is locked by {holders or 'a session'}: waiting until that ends."
        return error_text(error)


def error_text(error: psycopg.Error) -> str:
    """What PostgreSQL has said, on one line."""
    text = error.diag.message_primary or str(error)
    if error.sqlstate in BLAMING_AN_OBJECT and (detail := error.diag.message_detail):
        text += f": {detail.replace('rule _RETURN on ', '')}. Drop that, and the mirror goes on."
    return f"PostgreSQL: {' '.join(text.split())}"
