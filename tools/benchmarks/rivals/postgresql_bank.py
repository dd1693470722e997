"""The bank on PostgreSQL: a transfer is one prepared call of a function, through psycopg.

The server has its default settings, so it syncs each commit and holds the table in its buffers.
Tasks share a pool of 16 connections. The pipelined rate is psycopg's `executemany` on one
connection, which commits each batch as a single transaction. Unlike on leftfold, no event is
recorded, and a transfer that is retried after a lost reply is applied twice.
"""

import asyncio
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, contextmanager
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Self

from attrs import field, frozen

from ....runtime.errors import OperatorError
from ...replicas.local_cluster import free_ports
from ..load.bank_client import CENT, OPENING_CENTS
from .bank_interface import Bank, Server, server

CONNECTIONS = 16
SCHEMA = """
CREATE TABLE accounts (name text PRIMARY KEY, balance numeric NOT NULL CHECK (balance >= 0))
    WITH (fillfactor = 90);
CREATE FUNCTION transfer(caller text, payer text, payee text, amount numeric) RETURNS void AS $$
DECLARE
    -- Every transfer locks its two rows in the same order, so none can deadlock.
    first_gains numeric := CASE WHEN payee < payer THEN amount ELSE -amount END;
BEGIN
    IF caller <> payer THEN
        RAISE insufficient_privilege;
    END IF;
    UPDATE accounts SET balance = balance + first_gains WHERE name = least(payer, payee);
    UPDATE accounts SET balance = balance - first_gains WHERE name = greatest(payer, payee);
END $$ LANGUAGE plpgsql;
"""
TRANSFER = "SELECT transfer(%s, %s, %s, %s)"

# A program with the arguments PARENT_PID UID COMMAND... It runs the command as that user, and makes
# it die with the parent. Changing the user clears the parent-death signal, so setuid comes first.
START_AS_USER = (
    "import os, sys; from leftfold.shm import die_with_parent; os.setuid(int(sys.argv[2])); "
    "die_with_parent(int(sys.argv[1])); os.execv(sys.argv[3], sys.argv[3:])"
)


def _initdb() -> Path | None:
    on_path = shutil.which("initdb")
    installed = Path("/usr/lib/postgresql").glob("*/bin/initdb")
    return Path(on_path).resolve() if on_path else max(installed, default=None)


def missing() -> str | None:
    """Say how to install PostgreSQL or psycopg if one is missing, and otherwise return None."""
    if _initdb() is None:
        return "apt install postgresql"
    return None if find_spec("psycopg") else "pip install 'psycopg[binary]'"


@frozen
class Installation:
    """Runs PostgreSQL's programs in a directory. They refuse root, so root uses `nobody`."""

    scratch: Path
    user: int = field(factory=lambda: os.geteuid() or pwd.getpwnam("nobody").pw_uid)

    @classmethod
    @contextmanager
    def temporary(cls, directory: Path | None) -> Generator[Self]:
        """Provide an installation in a new temporary directory within `directory`."""
        with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:
            installation = cls(Path(scratch))
            os.chown(scratch, installation.user, -1)
            yield installation

    async def run(self, program: str, *arguments: str) -> None:
        """Run one of PostgreSQL's programs, and raise OperatorError if it fails."""
        command = self._command(program, *arguments)
        done = await asyncio.to_thread(
            subprocess.run, command, cwd=self.scratch, capture_output=True, text=True
        )
        if done.returncode:
            raise OperatorError(f"PostgreSQL cannot use {self.scratch}: {done.stderr.strip()}")

    async def create(self, name: str, *options: str) -> None:
        """Make a data directory."""
        await self.run("initdb", name, "--username=bank", "--no-locale", "-N", "-EUTF8", *options)

    def serve(self, name: str, port: int, *settings: str) -> AbstractContextManager[Server]:
        """Run a server on a data directory."""
        # An empty -k turns off the Unix socket.
        options = ["-h127.0.0.1", f"-p{port}", "-k", "", *(f"-c{each}" for each in settings)]
        command = self._command("postgres", f"-D{name}", *options)
        return server(command, self.scratch / f"{name}.log", signal.SIGQUIT)

    def _command(self, program: str, *arguments: str) -> list[str]:
        """Return the command line of one of PostgreSQL's programs, which lie beside `initdb`."""
        initdb = _initdb()
        assert initdb is not None
        as_user = [sys.executable, "-P", "-c", START_AS_USER, str(os.getpid()), str(self.user)]
        # PostgreSQL's clients look for certificates in the home directory, and fail if they are not
        # allowed to read it.
        at_home = ["/usr/bin/env", f"HOME={self.scratch}"]
        return [*as_user, *at_home, str(initdb.with_name(program)), *arguments]


async def connect_once_ready(postgres: Server, url: str) -> Any:
    """Connect to a server that is starting, as soon as it accepts connections."""
    psycopg = import_module("psycopg")
    return await postgres.once_ready(
        lambda: psycopg.AsyncConnection.connect(url, autocommit=True), psycopg.OperationalError
    )


@asynccontextmanager
async def empty_database(directory: Path | None) -> AsyncGenerator[tuple[str, Any]]:
    """Run a new server. Yields its URL and a connection."""
    with Installation.temporary(directory) as installation:
        await installation.create("data", "--auth=trust")
        (port,) = free_ports("127.0.0.1", 1)
        url = f"postgresql://bank@127.0.0.1:{port}/postgres"
        with installation.serve("data", port) as postgres:
            async with await connect_once_ready(postgres, url) as connection:
                yield url, connection


async def open_accounts(connection: Any, names: list[str]) -> None:
    """Create the bank in an empty database."""
    await connection.execute(SCHEMA)
    opening = "INSERT INTO accounts SELECT unnest(%s::text[]), %s"
    await connection.execute(opening, (names, OPENING_CENTS * CENT))
    await connection.execute("VACUUM ANALYZE accounts")


@asynccontextmanager
async def database(names: list[str], directory: Path | None) -> AsyncGenerator[tuple[str, Any]]:
    """Run a new server with these accounts. Yields its URL and a connection."""
    async with empty_database(directory) as (url, connection):
        await open_accounts(connection, names)
        yield url, connection


async def total_of(connection: Any) -> int:
    """Return the sum of all accounts, in cents."""
    cursor = await connection.execute("SELECT sum(balance) FROM accounts")
    return int((await cursor.fetchone())[0] / CENT)


@asynccontextmanager
async def pool(
    url: str, connections: int = CONNECTIONS
) -> AsyncGenerator[Callable[[str, tuple[object, ...]], Awaitable[Any]]]:
    """Yields a function that runs a prepared statement on the next free connection."""
    connect = import_module("psycopg").AsyncConnection.connect
    async with AsyncExitStack() as stack:
        idle = [
            await stack.enter_async_context(await connect(url, autocommit=True))
            for _ in range(connections)
        ]
        available = asyncio.Semaphore(connections)

        async def execute(statement: str, parameters: tuple[object, ...]) -> Any:
            async with available:
                connection = idle.pop()
                try:
                    return await connection.execute(statement, parameters, prepare=True)
                finally:
                    idle.append(connection)

        yield execute


@asynccontextmanager
async def running(names: list[str], directory: Path | None) -> AsyncGenerator[Bank]:
    """Run the bank, with these accounts, for the duration of the block."""
    async with database(names, directory) as (url, first), pool(url) as execute:

        def transfer(payer: str, payee: str) -> Awaitable[Any]:
            return execute(TRANSFER, (payer, payer, payee, CENT))

        async def pipeline(pairs: list[tuple[str, str]]) -> None:
            rows = [(payer, payer, payee, CENT) for payer, payee in pairs]
            await first.cursor().executemany(TRANSFER, rows)

        yield Bank(transfer, lambda: total_of(first), pipeline)
