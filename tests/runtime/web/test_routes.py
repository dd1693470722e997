"""Browsers request /favicon.ico unprompted, so an app without one must not cause a 404."""

import asyncio
from pathlib import Path

import pytest
from aiohttp.test_utils import TestClient, TestServer
from whispers import app

from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.process import WebServer
from leftfold.runtime.web.routes import Routes


def get(static: Path | None, path: str) -> tuple[int, bytes]:
    async def run() -> tuple[int, bytes]:
        config = WebConfig(app="whispers:app", connect="127.0.0.1:1", static=static)
        application = Routes(WebServer(config, app)).application()
        async with TestClient(TestServer(application, host="127.0.0.1")) as client:
            response = await client.get(path)
            return response.status, await response.read()

    return asyncio.run(run())


@pytest.mark.campaign
@pytest.mark.parametrize("has_pages", [False, True])
def test_a_missing_favicon_is_204_and_other_missing_files_are_404(
    tmp_path: Path, has_pages: bool
) -> None:
    static = tmp_path if has_pages else None

    assert get(static, "/favicon.ico") == (204, b"")
    assert get(static, "/images/favicon.ico")[0] == 404


@pytest.mark.campaign
def test_the_favicon_of_the_app_is_served(tmp_path: Path) -> None:
    (tmp_path / "favicon.ico").write_bytes(b"icon")

    assert get(tmp_path, "/favicon.ico") == (200, b"icon")
