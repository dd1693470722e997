"""The manual's FastAPI service handles requests, called directly through ASGI."""

import asyncio
import socket
from pathlib import Path
from typing import Any

import pytest
from processes.replica import replica
from services.external_services import page_module

pytest.importorskip("fastapi", reason="FastAPI is not installed")


async def post(service: Any, state: dict[str, Any], path: str, query: bytes) -> tuple[int, bytes]:
    """The status and the body of the response to a POST."""
    sent: list[dict[str, Any]] = []
    scope = {
        "type": "http",
        "method": "POST",
        "path": path,
        "query_string": query,
        "headers": [],
        "state": dict(state),
    }

    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": b"", "more_body": False}

    async def send(message: dict[str, Any]) -> None:
        sent.append(message)

    await service(scope, receive, send)
    return sent[0]["status"], b"".join(message.get("body", b"") for message in sent[1:])


def service_at(port: int, folder: Path) -> dict[str, Any]:
    source = (folder / "service.py").read_text().replace(":7700", f":{port}")
    names: dict[str, Any] = {"__name__": "service"}
    exec(compile(source, "service.py", "exec"), names)  # noqa: S102
    return names


def test_the_service_of_the_docs_starts_without_a_cluster(tmp_path: Path) -> None:
    async def run(service: Any) -> None:
        async with service.router.lifespan_context(service) as state:
            state["client"].deadline_s = 0.05
            status, body = await post(service, state, "/accounts/ann/payments", b"cents=5")
            assert status == 503 and b"try again later" in body

    with page_module("clients", "ledger", tmp_path), socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        asyncio.run(run(service_at(refusing.getsockname()[1], tmp_path)["service"]))


def test_the_service_of_the_docs_returns_replies_and_rejections(tmp_path: Path) -> None:
    async def run(names: dict[str, Any]) -> None:
        service = names["service"]
        async with service.router.lifespan_context(service) as state:
            pay = "/accounts/ann/payments"
            many = await asyncio.gather(*[post(service, state, pay, b"cents=5") for _ in range(20)])
            assert sorted(int(body) for _, body in many) == list(range(5, 105, 5))
            status, body = await post(service, state, pay, b"cents=-5")
            assert status == 409 and b"the amount must be" in body

    with (
        page_module("clients", "ledger", tmp_path),
        replica(tmp_path / "data", "ledger:app", app_directory=str(tmp_path)) as running,
    ):
        asyncio.run(run(service_at(running.port, tmp_path)))
