"""The bank on Restate: a virtual object for each account, called through the HTTP ingress.

The Python SDK's handlers run under Granian, and the server has 4 partitions; on 2 cores that is
faster than Hypercorn and the default of 24. The credit is a durable one-way call, so the reply
precedes it. An account is opened by its first transfer. No idempotency keys are sent. JSON has no
decimals, so an amount travels as a string, and is stored in cents.
"""

import json
import resource
import shutil
import sys
import tempfile
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from decimal import Decimal
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ...replicas.child_process import tied_to_parent
from ...replicas.local_cluster import free_ports
from ..load.bank_client import CENT, OPENING_CENTS
from .bank_interface import Bank, server

PARTITIONS = 4
HOST = "127.0.0.1"
STORED = "SELECT count(*) AS accounts, sum(CAST(value_utf8 AS BIGINT)) AS cents FROM state"


def missing() -> str | None:
    """How to install what is missing; None if nothing is."""
    if not shutil.which("restate-server"):
        return "npm install --global @restatedev/restate-server"
    is_installed = all(map(find_spec, ("restate", "granian", "aiohttp")))
    return None if is_installed else "pip install restate-sdk granian aiohttp"


def handlers() -> Any:
    """The ASGI app that Restate's server calls."""
    restate = import_module("restate")
    account = restate.VirtualObject("Account")

    async def add(context: Any, cents: int) -> None:
        balance = await context.get("cents")
        balance = (OPENING_CENTS if balance is None else balance) + cents
        if balance < 0:
            raise restate.TerminalError("insufficient funds")
        context.set("cents", balance)

    async def credit(context: Any, cents: int) -> None:
        await add(context, cents)

    async def transfer(context: Any, order: dict[str, str]) -> None:
        if order["caller"] != context.key():
            raise restate.TerminalError("only the owner may pay")
        cents = int(Decimal(order["amount"]) / CENT)
        await add(context, -cents)
        context.object_send(credit_handler, key=order["payee"], arg=cents)

    credit_handler = account.handler()(credit)
    account.handler()(transfer)
    return restate.app(services=[account])


def _config(ingress: int, admin: int, fabric: int) -> str:
    settings = {
        "disable-telemetry": True,
        "log-filter": "warn",
        "default-num-partitions": PARTITIONS,
        "listen-mode": "tcp",
        "bind-ip": HOST,
        "bind-port": fabric,
        "advertised-host": HOST,
        "ingress.bind-address": f"{HOST}:{ingress}",
        "admin.bind-address": f"{HOST}:{admin}",
    }
    return "".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items())


@asynccontextmanager
async def running(names: list[str], directory: Path | None) -> AsyncGenerator[Bank]:
    """The bank, with these accounts."""
    aiohttp, program = import_module("aiohttp"), shutil.which("restate-server")
    assert program is not None
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # A socket for each task.
    ingress, admin, fabric, service = free_ports(HOST, 4)
    granian = [sys.executable, "-m", "granian", f"{__name__}:handlers", "--factory"]
    granian += ["--interface=asginl", "--http=2", "--http2-max-concurrent-streams=4096", "--no-ws"]
    granian += [f"--host={HOST}", f"--port={service}"]
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory) as scratch:
        Path(scratch, "restate.toml").write_text(_config(ingress, admin, fabric))
        restate = [program, "--config-file=restate.toml"]
        with (
            server(tied_to_parent(granian), Path(scratch, "granian.log")),
            server(tied_to_parent(restate), Path(scratch, "restate.log")) as node,
        ):
            async with aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(limit=0),
                headers={"accept": "application/json"},
                raise_for_status=True,
            ) as http:

                async def post(port: int, path: str, body: object) -> bytes:
                    async with http.post(f"http://{HOST}:{port}/{path}", json=body) as response:
                        return await response.read()

                async def transfer(payer: str, payee: str) -> None:
                    order = {"caller": payer, "payee": payee, "amount": str(CENT)}
                    await post(ingress, f"Account/{payer}/transfer", order)

                async def total() -> int:
                    (row,) = json.loads(await post(admin, "query", {"query": STORED}))["rows"]
                    return row["cents"] + (len(names) - row["accounts"]) * OPENING_CENTS

                deployment = {"uri": f"http://{HOST}:{service}"}
                errors = aiohttp.ClientError
                await node.once_ready(lambda: post(admin, "deployments", deployment), errors)
                await node.once_ready(lambda: transfer(names[0], names[0]), errors)
                yield Bank(transfer, total, credits_later=True)
