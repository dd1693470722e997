"""The HTTP API of load/tally_app.py as users would write it themselves, for `uvicorn --factory`.

The environment variable STORE has the address of the replica, or of Redis. Unlike `leftfold web`,
none of these servers has limits, idempotency keys or overload control.
"""

import os
from collections.abc import Awaitable, Callable
from functools import cache
from importlib import import_module
from typing import Annotated, Any

from fastapi import Body, FastAPI, Header
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
lazy from redis.asyncio import Redis

from ....runtime.client.asyncio_client import Client

ADD, VALUE = "/ask/Tally/{key}/add", "/query/Tally/{key}/value"
Tally: Any = import_module("tally").Tally
"""The actor class, imported from the copy of the app that the replica runs."""


@cache
def _client() -> Client:
    return Client.connect(os.environ["STORE"])


def _add(key: str, by: int, authorization: str) -> Awaitable[int]:
    return _client().ask(key, Tally.add(by), caller=authorization.removeprefix("Bearer "))


def _value(key: str, authorization: str) -> Awaitable[int]:
    return _client().query(key, Tally.value(), caller=authorization.removeprefix("Bearer "))


def starlette(
    add: Callable[[str, int, str], Awaitable[Any]] = _add,
    value: Callable[[str, str], Awaitable[Any]] = _value,
) -> Starlette:
    """Make the Starlette app, which by default calls a replica through the asyncio client."""

    async def post(request: Request) -> Response:
        fields = await request.json()
        count = await add(
            request.path_params["key"], fields["by"], request.headers["authorization"]
        )
        return Response(str(count), media_type="application/json")

    async def get(request: Request) -> Response:
        count = await value(request.path_params["key"], request.headers["authorization"])
        return Response(str(count), media_type="application/json")

    return Starlette(routes=[Route(ADD, post, methods=["POST"]), Route(VALUE, get)])


def fastapi() -> FastAPI:
    """Make the FastAPI app, which calls a replica through the asyncio client."""

    async def post(
        key: str, by: Annotated[int, Body(embed=True)], authorization: Annotated[str, Header()]
    ) -> int:
        return await _add(key, by, authorization)

    async def get(key: str, authorization: Annotated[str, Header()]) -> int:
        return await _value(key, authorization)

    service = FastAPI()
    service.add_api_route(ADD, post, methods=["POST"])
    service.add_api_route(VALUE, get)
    return service


def starlette_with_redis() -> Starlette:
    """Make a Starlette app that calls Redis through redis-py's asyncio client."""
    host, _, port = os.environ["STORE"].partition(":")
    redis = Redis(host=host, port=int(port), decode_responses=True, max_connections=10_000)

    def own(key: str, authorization: str) -> str:
        if authorization != f"Bearer {key}":
            raise HTTPException(403)
        return key

    return starlette(
        lambda key, by, authorization: redis.incrby(own(key, authorization), by),
        lambda key, authorization: redis.get(own(key, authorization)),
    )
