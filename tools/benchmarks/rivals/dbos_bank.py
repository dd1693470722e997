"""The bank on DBOS: a transfer is a durable workflow with one transaction.

The transaction calls the function of postgresql_bank.py at isolation level READ COMMITTED, which is
sufficient and faster than the default. Workflows run in the caller's process, with one thread per
pooled connection.
"""

import asyncio
from collections.abc import AsyncGenerator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

from ..load.bank_client import CENT
from . import postgresql_bank
from .bank_interface import Bank
from .postgresql_bank import CONNECTIONS, database, total_of


def missing() -> str | None:
    """How to install what is missing; None if nothing is."""
    return postgresql_bank.missing() or (None if find_spec("dbos") else "pip install dbos")


@asynccontextmanager
async def running(names: list[str], directory: Path | None) -> AsyncGenerator[Bank]:
    """The bank, with these accounts."""
    dbos = import_module("dbos")
    statement = import_module("sqlalchemy").text(
        "SELECT transfer(:caller, :payer, :payee, :amount)"
    )
    async with database(names, directory) as (url, connection):
        config = {"name": "bank", "system_database_url": url, "log_level": "ERROR"}
        dbos.DBOS(config=config | {"enable_otlp": False})
        accounts = dbos.SQLAlchemyDatasource.create(
            url.replace("://", "+psycopg://"), engine_kwargs={"pool_size": CONNECTIONS}
        )

        @accounts.transaction(isolation_level="READ COMMITTED")
        def move(payer: str, payee: str) -> None:
            values = {"caller": payer, "payer": payer, "payee": payee, "amount": CENT}
            accounts.sql_session().execute(statement, values)

        @dbos.DBOS.workflow()
        def transfer(payer: str, payee: str) -> None:
            move(payer, payee)

        await asyncio.to_thread(dbos.DBOS.launch)
        try:
            with ThreadPoolExecutor(CONNECTIONS) as pool:
                in_thread = partial(asyncio.get_running_loop().run_in_executor, pool, transfer)
                yield Bank(in_thread, lambda: total_of(connection))
        finally:
            await asyncio.to_thread(dbos.DBOS.destroy)
