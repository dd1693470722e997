"""A PostgreSQL table, as a sink for an exporter: one row for each event, with its position as the
primary key.

A batch is one transaction, which takes a lock that only exporters use, checks that the last row is
the expected one, and copies the new rows in. Readers never wait. PostgreSQL cannot store NUL in
text or JSON, so that is escaped (`_escaped`).

The column `audience` lists the callers who may see a private event. Earlier releases of leftfold
created the table without it, so it is added when the first private event needs it. That is the one
time that readers wait, for at most a second. While another session has the table open, the export
waits instead of going on without the column, since private events would then look public.
"""

import asyncio
import base64
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, ClassVar, LiteralString
from zlib import crc32

import psycopg
from psycopg import sql

from ...actors.machine_state.streams import SinkEnd
from ..errors import OperatorError
from .address import parse_url
from .records import Record
from .stream import TIMEOUT_S, EndUnknown, SinkMoved, SinkWarning, Unacceptable

CREATE = """
CREATE TABLE {} (
    log_index bigint, ordinal bigint, number bigint,
    time_ns bigint NOT NULL,
    time timestamptz GENERATED ALWAYS AS (to_timestamp(time_ns / 1e9)) STORED,
    actor text NOT NULL, key text NOT NULL, message text NOT NULL, fields jsonb NOT NULL,
    audience text[],
    PRIMARY KEY (log_index, ordinal, number)
)"""
LAST = "SELECT log_index, ordinal, number, time_ns FROM {} ORDER BY 1 DESC, 2 DESC, 3 DESC LIMIT 1"
COPY = "COPY {} (log_index, ordinal, number, time_ns, actor, key, message, fields) FROM STDIN"
COPY_WITH_AUDIENCE = COPY.replace("fields)", "fields, audience)")
HAS_AUDIENCE = """
SELECT FROM pg_attribute
WHERE attrelid = to_regclass(%s) AND attname = 'audience' AND atttypid = 'text[]'::regtype"""
ADD_AUDIENCE = "ALTER TABLE {} ADD COLUMN audience text[]"
LOCK_HOLDERS = """
SELECT DISTINCT pid, application_name FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE granted AND pid NOT IN (pg_backend_pid(), %(own)s) AND (
    pid = ANY(pg_blocking_pids(%(own)s))
    OR relation = to_regclass(%(table)s) AND (%(readers)s OR mode = 'AccessExclusiveLock'))
ORDER BY pid LIMIT 5"""
"""Finds the other sessions that block the exporter's (`own`), or that lock the table exclusively.
With `readers`, any lock on the table counts."""
LOGIN_REFUSED = re.compile(
    r'password authentication failed|no password supplied|(?:role|database) "[^"]*" does not exist'
)
"""Matches the errors of a refused login by their text, since libpq gives the errors of a connection
attempt no SQLSTATE."""
RECORD_ERRORS = ("22", "23", "54", "P0")
"""The SQLSTATE classes that blame a row: its data, a constraint, a size limit, a trigger."""
UNDEFINED_TABLE = "42P01"
"""The SQLSTATE of a missing table. It is not fatal, since the next connection creates the table
again."""
NUL = "\ufffd0000"
"""What is stored instead of a NUL character."""
JSON_ESCAPE = re.compile(r"\\(?:\\|u0000)")
"""Matches a NUL in JSON text. It also matches an escaped backslash, so that the search steps over
that, and does not take its second half for the start of an escape."""
LIKE_AN_ESCAPE = re.compile("\ufffd(?=0000|fffd)")


class Table:
    """A table as a `Sink`. stream.py describes the methods."""

    errors: ClassVar[tuple[type[Exception], ...]] = (psycopg.Error,)
    _connection: psycopg.AsyncConnection[Any]

    def __init__(self, address: str, name: str) -> None:
        url = parse_url(address)
        self._address, self._table = url.encoded, sql.Identifier(*name.split("."))
        self.name = f"postgresql {name}"
        self.location = f"{self.name} at {url.location}"
        self._is_open = False
        self._may_add_audience = True
        """False once PostgreSQL has refused to add the column, as for lack of permission."""
        self._was_blocked = False
        """Whether an attempt to add the column has timed out behind another session's lock."""
        self._backend = 0
        """The id of the server's process that serves this connection."""
        self._end: SinkEnd | None = None

    async def open(self, *, writing: bool) -> None:
        timeout_ms = round(TIMEOUT_S * 1000)
        try:
            self._connection = await psycopg.AsyncConnection.connect(
                self._address,
                autocommit=True,
                # No prepared statements, since PgBouncer in transaction mode moves a client between
                # connections.
                prepare_threshold=None,
                client_encoding="utf8",
                keepalives_idle=round(TIMEOUT_S),
                tcp_user_timeout=timeout_ms,
            )
        except psycopg.ProgrammingError:  # The error's text may quote the password.
            raise OperatorError("Write the URL as postgresql://USER@HOST:PORT/DATABASE.") from None
        except psycopg.OperationalError as error:
            if refusal := LOGIN_REFUSED.search(str(error)):
                raise OperatorError(f"{self.location}: {refusal[0]}. Correct the URL.") from None
            raise
        self._is_open, self._backend = True, self._connection.info.backend_pid
        # Under a stricter isolation level, the check of the last row would not see what was
        # committed while it waited for the lock.
        await self._connection.set_isolation_level(psycopg.IsolationLevel.READ_COMMITTED)
        try:
            async with self._connection.transaction():
                await self._lock()
                name = self._table.as_string(self._connection)
                cursor = await self._connection.execute("SELECT to_regclass(%s)", (name,))
                if await cursor.fetchone() == (None,):
                    await self._connection.execute(self._sql(CREATE))
                await self.end()
        except psycopg.ProgrammingError as error:
            raise OperatorError(
                f"Cannot use {self.location}: {error.diag.message_primary}. Fix that, or name "
                "another --table."
            ) from None

    async def close(self) -> None:
        if self._is_open:
            self._is_open = False
            await self._connection.close()

    async def end(self) -> SinkEnd | None:
        row = await (await self._connection.execute(self._sql(LAST))).fetchone()
        # The row has the three numbers of the position, and then the time.
        self._end = None if row is None else SinkEnd(row[:3], row[3])
        return self._end

    def end_after_rotation(self, known: SinkEnd) -> SinkEnd:
        """Return the table's end, as `Rotates` describes. An emptied table is not refilled without
        asking, since whoever emptied it may already have used its rows."""
        if self._end is None:
            raise EndUnknown("no row shows where it ended. Put its last row back")
        return self._end

    async def append(self, records: Sequence[Record], after: SinkEnd | None) -> SinkEnd:
        try:
            is_private = any(record.audience is not None for record in records)
            with_audience = is_private and await self._can_keep_audience()
            statement = self._sql(COPY_WITH_AUDIENCE if with_audience else COPY)
            async with self._connection.transaction():
                await self._lock()
                if await self.end() != after:
                    raise SinkMoved
                async with self._connection.cursor().copy(statement) as copy:
                    for record in records:
                        row = _row(record)
                        await copy.write_row((*row, _audience(record)) if with_audience else row)
        except psycopg.Error as error:
            reason = error.diag.message_primary
            sqlstate = error.sqlstate or ""
            if sqlstate.startswith(RECORD_ERRORS):
                raise Unacceptable(reason) from None
            # Class 42 blames the statement, as for a missing column or a lack of permission.
            if sqlstate.startswith("42") and sqlstate != UNDEFINED_TABLE:
                raise OperatorError(
                    f"Cannot write to {self.location}: {reason}. Fix that."
                ) from None
            raise
        return records[-1].as_end()

    async def _can_keep_audience(self) -> bool:
        """Whether the table has the column `audience`. If not, try once to add it, and raise
        SinkWarning with the outcome. The exporter prints that warning, and calls `append` again. If
        readers are in the way, raise ConnectionError, so that it tries again later."""
        connection, statement = self._connection, self._sql(ADD_AUDIENCE)
        try:
            async with connection.transaction():
                await self._lock()
                name = self._table.as_string(connection)
                has_column = bool((await connection.execute(HAS_AUDIENCE, (name,))).rowcount)
                if has_column or not self._may_add_audience:
                    return has_column
                if self._was_blocked:
                    readers = await self._lock_holders(connection, readers=True)
                    if readers:
                        # Do not try again yet, since each attempt would hold up new readers.
                        raise self._blocked_by(readers)
                await connection.execute("SET LOCAL lock_timeout = '1s'")
                await connection.execute(statement)
        except psycopg.errors.LockNotAvailable:
            self._was_blocked = True
            raise self._blocked_by(await self._lock_holders(connection, readers=True)) from None
        except psycopg.ProgrammingError as error:
            if error.sqlstate == UNDEFINED_TABLE:
                raise
            self._may_add_audience = False
            raise SinkWarning(
                f"Private events in {self.location} look public, because the column for their "
                f"audience cannot be added: {error.diag.message_primary}. As the table's owner, "
                f"run: {statement.as_string(connection)}"
            ) from None
        raise SinkWarning(
            f"Added the column audience to {self.location}. It is NULL in the existing rows, even "
            "if their events were private."
        )

    def _blocked_by(self, readers: str) -> ConnectionError:
        statement = self._sql(ADD_AUDIENCE).as_string(self._connection)
        return ConnectionError(
            f"a private event needs the column audience, which cannot be added while the table is "
            f"open in {readers or 'another session'}. The export goes on after that, or once you "
            f"have run: {statement}"
        )

    async def cause_of_delay(self) -> str:
        """Say which sessions hold the lock that the exporter waits for. The exporter's own
        connection is busy, so this makes another."""
        with suppress(psycopg.Error, TimeoutError):
            async with asyncio.timeout(TIMEOUT_S):
                connecting = psycopg.AsyncConnection.connect(self._address, prepare_threshold=None)
                async with await connecting as connection:
                    holders = await self._lock_holders(connection, readers=False)
            return f"a lock is held by {holders}" if holders else ""
        return ""

    async def _lock_holders(self, connection: psycopg.AsyncConnection[Any], readers: bool) -> str:
        """Name the sessions that block the exporter, or with `readers`, all sessions that use the
        table."""
        table = self._table.as_string(connection)
        arguments = {"own": self._backend, "table": table, "readers": readers}
        rows = await (await connection.execute(LOCK_HOLDERS, arguments)).fetchall()
        return ", ".join(f"process {pid}" + (name and f" ({name})") for pid, name in rows)

    async def _lock(self) -> None:
        """Keep other exporters away from this table until the transaction ends."""
        await self._connection.execute(
            "SELECT pg_advisory_xact_lock(%s)", (crc32(self.name.encode()),)
        )

    def _sql(self, text: LiteralString) -> sql.Composed:
        return sql.SQL(text).format(self._table)


def _row(record: Record) -> tuple[object, ...]:
    key = record.key
    key = base64.b64encode(key).decode() if isinstance(key, bytes) else str(key)
    fields = _escaped(record.value.decode())
    fields = JSON_ESCAPE.sub(lambda match: match[0].replace(r"\u0000", NUL), fields)
    return *record.position, record.time_ns, record.actor, _escaped(key), record.message, fields


def _audience(record: Record) -> list[str] | None:
    callers = record.audience
    return None if callers is None else [*map(_escaped, callers)]


def _escaped(text: str) -> str:
    """Escape NUL, which PostgreSQL cannot store.

    NUL becomes U+FFFD followed by `0000`, as in the mirror's tables. U+FFFD itself is followed by
    `fffd` only where it would otherwise look like an escape, so different texts stay different.
    """
    if "\ufffd" in text:
        text = LIKE_AN_ESCAPE.sub("\ufffdfffd", text)
    return text.replace("\0", NUL)
