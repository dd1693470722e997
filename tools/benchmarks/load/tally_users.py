"""Generates the load on tally_app.py, for the benchmarks of the web server.

HTTP requests come from wrk. A *page* imitates the browser's client, over a WebSocket. Each
connection has one request at a time.
"""

import asyncio
import json
import re
import secrets
import subprocess
import tempfile
from collections.abc import Generator, Iterable
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import msgspec
from attrs import define, field
from picows import (
    WSFrame,
    WSListener,
    WSMsgType,
    WSTransport,
    ws_connect,  # pyright: ignore[reportUnknownVariableType]
)

from ....actors.protocol.slot_layout import REPLY, Status
from ....runtime.errors import OperatorError
from ....runtime.protocol import client_frames as frames
from ....runtime.web.wire.browser_protocol import PATH, VERSION

WRK_SCRIPT = """
local requests, sent, per_dot = {}, 0, nil

function init(arguments)
  local dot, tokens, method, path, body = unpack(arguments)
  per_dot = tonumber(dot)
  for token in io.lines(tokens) do
    local user = #requests + 1
    local headers = {Authorization = "Bearer " .. token, ["Content-Type"] = body and "application/json"}
    requests[user] = wrk.format(method, path:format(user), headers, body)
  end
end

function request()
  sent = sent + 1
  if sent % per_dot == 0 then
    io.write(".")
    io.flush()
  end
  return requests[math.max(sent - 2, 0) % #requests + 1] -- wrk discards the first.
end
"""
REQUESTS_PER_DOT = 32
"""The script prints a dot after this many requests, so that they can be counted while wrk runs."""
COMMAND = ("POST", "/ask/Tally/%d/add", '{"by":1}')
QUERY = ("GET", "/query/Tally/%d/value")
ADD_ONE = msgspec.msgpack.encode({"by": 1})


@define
class HttpLoad:
    """A run of wrk."""

    output: Path
    rate: float = field(default=0.0, init=False)
    """The requests a second of the whole run, once that has ended."""

    def count(self) -> int:
        """Return a count that grows by the number of requests, in steps of REQUESTS_PER_DOT."""
        return self.output.stat().st_size * REQUESTS_PER_DOT


@contextmanager
def http_load(
    url: str,
    request: tuple[str, ...],
    tokens: Iterable[str],
    connections: int,
    seconds: int,
    failures_max: int = 0,
) -> Generator[HttpLoad]:
    """Start wrk, and wait for its end after the block. Raises OperatorError if too many fail.

    The users take turns. The first token is that of the user "1".
    """
    with tempfile.TemporaryDirectory() as folder:
        script, users, output = (Path(folder, name) for name in ("load.lua", "tokens", "output"))
        script.write_text(WRK_SCRIPT)
        users.write_text("\n".join(tokens))
        options = ["-t1", f"-c{connections}", f"-d{seconds}s", "-s", str(script)]
        command = ["wrk", *options, url, "--", str(REQUESTS_PER_DOT), str(users), *request]
        load = HttpLoad(output)
        with output.open("w") as file, subprocess.Popen(command, stdout=file):
            yield load
        report = output.read_text()
    rate = re.search(r"Requests/sec: +([\d.]+)", report)
    failures = re.search(r"Non-2xx or 3xx responses: (\d+)", report)
    if rate is None or (failures and int(failures[1]) > failures_max):
        raise OperatorError(f"Some requests have failed:\n{report.replace('..', '')}")
    load.rate = float(rate[1])


def http_rate(
    port: int, request: tuple[str, ...], users: int, connections: int, seconds: int
) -> float:
    """Run an `http_load` in which each user's token is their name, and return its rate."""
    tokens = map(str, range(1, users + 1))
    with http_load(f"http://127.0.0.1:{port}", request, tokens, connections, seconds) as load:
        pass
    return load.rate


class Page(WSListener):
    """Sends a command as soon as it has the reply to the last."""

    def __init__(self, user: str) -> None:
        self.served = 0
        self._user = user
        self._session = secrets.token_bytes(16)
        self._add_id = 0

    def on_ws_connected(self, transport: WSTransport) -> None:
        """Log in."""
        session = self._session.hex()
        hello = {"type": "hello", "version": VERSION, "session": session, "token": self._user}
        transport.send(WSMsgType.TEXT, json.dumps(hello).encode())

    def on_ws_frame(self, transport: WSTransport, frame: WSFrame) -> None:
        """Take a reply, or the Welcome."""
        data = frame.get_payload_as_bytes()
        if frame.msg_type == WSMsgType.BINARY:
            *_, number, _, _, status, _ = REPLY.unpack_from(data)
            # Reply number 0 is for opening the session.
            self.served += number > 0 and status == Status.OK
            key = self._user.encode()
            command = frames.command(self._add_id, self._session, number + 1, 1, key, ADD_ONE)
            transport.send(WSMsgType.BINARY, command)
        elif (
            frame.msg_type == WSMsgType.TEXT and (message := json.loads(data))["type"] == "welcome"
        ):
            ids = {each["name"]: id for id, each in message["schema"]["messages"].items()}
            self._add_id = int(ids["add"])
            transport.send(WSMsgType.BINARY, frames.open_session(self._session))


async def page_rate(port: int, connections: int, seconds: int) -> float:
    """Measure the successful commands a second of `connections` pages, each with its own user."""
    pages: list[Page] = []
    with ExitStack() as cleanup:
        for user in range(1, connections + 1):
            transport, page = await ws_connect(
                partial(Page, str(user)), f"ws://127.0.0.1:{port}{PATH}"
            )
            assert isinstance(page, Page)
            cleanup.callback(transport.disconnect, graceful=False)
            pages.append(page)
        before = sum(page.served for page in pages)
        await asyncio.sleep(seconds)
        return (sum(page.served for page in pages) - before) / seconds
