"""Debian's Firefox ESR for tests: headless, driven by WebDriver BiDi, with the interface of
chromium.py."""

import contextlib
import itertools
import json
import shutil
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from attrs import define, field
from processes.replica import DEADLINE_S, wait_until
from websockets.sync.client import ClientConnection, connect

from browsers.chromium import Tab

# BiDi does not report WebSocket frames, so the page sends a copy of each through a channel.
FRAME_RECORDER = """report => {
  window.WebSocket = class extends WebSocket {
    constructor(...parameters) {
      super(...parameters);
      this.addEventListener("message", ({ data }) => {
        const bytes = typeof data === "string" ? new TextEncoder().encode(data) : new Uint8Array(data);
        report(Array.from(bytes, byte => byte.toString(16).padStart(2, "0")).join(""));
      });
    }
  };
}"""


@define(eq=False)
class Firefox:
    """A running browser. All tabs share one connection."""

    connection: ClientConnection
    pid: int
    errors: defaultdict[str, list[str]] = field(factory=lambda: defaultdict(list))
    frames: defaultdict[str, list[bytes]] = field(factory=lambda: defaultdict(list))
    _numbers: Iterator[int] = field(factory=lambda: itertools.count(1))

    def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Run a BiDi command, and collect the events that arrive before its result."""
        number = next(self._numbers)
        self.connection.send(json.dumps({"id": number, "method": method, "params": parameters}))
        deadline = time.monotonic() + DEADLINE_S
        while True:
            message = json.loads(self.connection.recv(timeout=deadline - time.monotonic()))
            event, fields = message.get("method"), message.get("params", {})
            if event == "log.entryAdded" and fields["type"] == "javascript":
                if fields["level"] == "error":
                    self.errors[fields["source"]["context"]].append(fields["text"])
            elif event == "script.message":
                frame = bytes.fromhex(fields["data"]["value"])
                self.frames[fields["source"]["context"]].append(frame)
            elif message.get("id") == number:
                assert message["type"] == "success", message
                return message["result"]

    def open(self) -> "FirefoxPage":
        """A blank page in its own window, where timers are not throttled as in a background tab."""
        id = self.call("browsingContext.create", type="window")["context"]
        return FirefoxPage(self, id, self.errors[id], self.frames[id])


@define(eq=False)
class FirefoxPage(Tab):
    """One tab."""

    browser: Firefox
    id: str
    errors: list[str]
    frames: list[bytes]

    def run(self, script: str) -> Any:
        answer = self.browser.call(
            "script.evaluate", expression=script, target={"context": self.id}, awaitPromise=True
        )
        assert answer["type"] == "success", answer
        return _decode(answer["result"])

    def go(self, url: str) -> None:
        self.browser.call("browsingContext.navigate", context=self.id, url=url, wait="complete")

    def reload(self) -> None:
        self.browser.call("browsingContext.reload", context=self.id, wait="complete")

    def record_frames(self) -> None:
        self.browser.call(
            "script.addPreloadScript",
            functionDeclaration=FRAME_RECORDER,
            arguments=[{"type": "channel", "value": {"channel": "frames"}}],
            contexts=[self.id],
        )

    def emulate_phone(self, width: int, height: int) -> None:
        viewport = {"width": width, "height": height}
        self.browser.call("browsingContext.setViewport", context=self.id, viewport=viewport)


def _decode(remote: dict[str, Any]) -> Any:
    """The Python value of a BiDi remote value."""
    if remote["type"] == "array":
        return [_decode(item) for item in remote["value"]]
    if remote["type"] == "object":
        return {key: _decode(item) for key, item in remote["value"]}
    return remote.get("value")


@contextlib.contextmanager
def firefox() -> Iterator[Firefox]:
    """A browser with a temporary profile."""
    program = shutil.which("firefox-esr")
    assert program, "Firefox is missing: apt install firefox-esr"
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        process = subprocess.Popen(
            [
                program,
                "--headless",
                "--no-remote",
                "--remote-debugging-port=0",
                "--profile",
                profile,
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            file = Path(profile) / "WebDriverBiDiServer.json"

            def port() -> int:
                assert process.poll() is None, "the browser exited"
                with contextlib.suppress(FileNotFoundError, json.JSONDecodeError):
                    return json.loads(file.read_text())["ws_port"]
                return 0

            url = f"ws://127.0.0.1:{wait_until(port, 'the browser')}/session"
            with connect(url, max_size=None, compression=None, ping_interval=None) as connection:
                started = Firefox(connection, process.pid)
                started.call("session.new", capabilities={})
                started.call("session.subscribe", events=["log.entryAdded", "script.message"])
                yield started
        finally:
            process.terminate()
            process.wait(DEADLINE_S)
