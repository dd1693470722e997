"""The command of load/tally_app.py on Starlette, with the JWT login, for benchmarks/deployed.py.

It has no limits, idempotency keys or overload control. Its modules `tally` and `login` are the
copies that the replicas run. Its environment variables say how to reach the replicas.
"""

import os
import time
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from http import HTTPStatus
from importlib import import_module
from typing import Any

from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route

from ....runtime.client.asyncio_client import Client

Tally: Any = import_module("tally").Tally
who: Any = import_module("login").who
REMEMBER_S = 60

_logins: dict[str, tuple[str, float]] = {}
"""A cache of verified tokens: the user of each, and when it has to be verified again."""


async def _caller_of(request: Request) -> str:
    token = request.headers.get("Authorization", "").removeprefix("Bearer ")
    caller, until_s = _logins.get(token, ("", 0.0))
    if time.time() < until_s:
        return caller
    login = await run_in_threadpool(who, token)
    if login is None:
        raise HTTPException(HTTPStatus.UNAUTHORIZED)
    caller, expires_s = login
    _logins[token] = caller, min(expires_s, time.time() + REMEMBER_S)
    return caller


async def _add(request: Request) -> JSONResponse:
    caller = await _caller_of(request)
    fields = await request.json()
    client: Client = request.state.client
    count = await client.ask(request.path_params["key"], Tally.add(fields["by"]), caller=caller)
    return JSONResponse(count)


@asynccontextmanager
async def _lifespan(_: Starlette) -> AsyncGenerator[dict[str, Client]]:
    replicas, authority, token = (os.environ[name] for name in ("REPLICAS", "AUTHORITY", "TOKEN"))
    async with Client.connect(replicas, authority=authority, token=token) as client:
        yield {"client": client}


app = Starlette(routes=[Route("/ask/Tally/{key}/add", _add, methods=["POST"])], lifespan=_lifespan)
