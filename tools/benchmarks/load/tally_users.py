"""The users of tally_app.py, over HTTP and on pages. Each connection has one request at a time."""

import asyncio
import json
import re
import secrets
import subprocess
import tempfile
from contextlib import ExitStack
from functools import partial

import msgspec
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
from ....runtime.web.pages.browser_protocol import PATH, VERSION

WRK_SCRIPT = """
local requests, sent = {}, 0

function init(arguments)
  local users, method, path, body = unpack(arguments)
  for user = 1, tonumber(users) do
    local headers = {Authorization = "Bearer " .. user, ["Content-Type"] = body and "application/json"}
    requests[user] = wrk.format(method, path:format(user), headers, body)
  end
end

function request()
  sent = sent + 1
  return requests[math.max(sent - 2, 0) % #requests + 1] -- wrk discards the first.
end
"""
COMMAND = ("POST", "/ask/Tally/%d/add", '{"by":1}')
QUERY = ("GET", "/query/Tally/%d/value")
ADD_ONE = msgspec.msgpack.encode({"by": 1})


def http_rate(
    port: int, request: tuple[str, ...], users: int, connections: int, seconds: int
) -> float:
    """The successful requests a second that wrk gets. The users take turns."""
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        print(WRK_SCRIPT, file=script, flush=True)
        options = ["-t1", f"-c{connections}", f"-d{seconds}s", "-s", script.name]
        command = ["wrk", *options, f"http://127.0.0.1:{port}", "--", str(users), *request]
        output = subprocess.check_output(command, text=True)
    rate = re.search(r"Requests/sec: +([\d.]+)", output)
    if rate is None or "Non-2xx" in output:
        raise OperatorError(f"Some requests have failed:\n{output}")
    return float(rate[1])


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
    """The successful commands a second of so many pages, each with its own user."""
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
