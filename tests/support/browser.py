"""A real browser for tests: Debian's Chromium, without a window, driven by its DevTools protocol."""

import base64
import contextlib
import itertools
import json
import shutil
import subprocess
import tempfile
import time
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from attrs import define, field
from replica import DEADLINE_S, wait_until
from websockets.sync.client import ClientConnection, connect

OPTIONS = (
    *("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"),
    *("--no-first-run", "--disable-background-networking", "--disable-component-update"),
    *("--disable-extensions", "--disable-sync", "--mute-audio", "--remote-debugging-port=0"),
    # Tests look at several pages at once; those behind must not sleep.
    *("--disable-background-timer-throttling", "--disable-renderer-backgrounding"),
    "--disable-backgrounding-occluded-windows",
)


class Tab(ABC):
    """What a test can do in both Chromium and Firefox (firefox.py)."""

    errors: list[str]
    """The page's uncaught exceptions."""
    frames: list[bytes]
    """What its WebSockets have received between `record_frames` and the latest call."""

    @abstractmethod
    def run(self, script: str) -> Any:
        """The value of an expression, or of its promise. An error in it is raised here."""

    @abstractmethod
    def go(self, url: str) -> None:
        """Load another page."""

    @abstractmethod
    def reload(self) -> None:
        """Load the page again."""

    @abstractmethod
    def record_frames(self) -> None:
        """Fill `frames`, starting with the next page that is loaded."""

    @abstractmethod
    def emulate_phone(self, width: int, height: int) -> None:
        """Give the page a small screen."""

    def wait(self, condition: str) -> Any:
        """Wait until an expression is true; its value."""

        def holds() -> Any:
            with contextlib.suppress(AssertionError):  # The page is still loading.
                return self.run(condition)
            return None

        return wait_until(holds, condition)


@define(eq=False)
class Page(Tab):
    """One tab."""

    id: str
    connection: ClientConnection
    errors: list[str] = field(factory=list)
    frames: list[bytes] = field(factory=list)
    _numbers: Iterator[int] = field(factory=lambda: itertools.count(1))

    def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """A call of the DevTools protocol."""
        number = next(self._numbers)
        self.connection.send(json.dumps({"id": number, "method": method, "params": parameters}))
        deadline = time.monotonic() + DEADLINE_S
        while True:
            message = json.loads(self.connection.recv(timeout=deadline - time.monotonic()))
            if message.get("method") == "Runtime.exceptionThrown":
                thrown = message["params"]["exceptionDetails"]
                self.errors.append(thrown.get("exception", thrown).get("description", str(thrown)))
            if message.get("method") == "Network.webSocketFrameReceived":
                frame = message["params"]["response"]
                data, is_text = frame["payloadData"], frame["opcode"] == 1
                self.frames.append(data.encode() if is_text else base64.b64decode(data))
            if message.get("id") == number:
                assert "error" not in message, message["error"]
                return message["result"]

    def run(self, script: str) -> Any:
        answer = self.call(
            "Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True
        )
        assert "exceptionDetails" not in answer, answer["exceptionDetails"]
        return answer["result"].get("value")

    def record_frames(self) -> None:
        self.call("Network.enable")

    def emulate_phone(self, width: int, height: int) -> None:
        size = {"width": width, "height": height}
        self.call("Emulation.setDeviceMetricsOverride", **size, deviceScaleFactor=1, mobile=True)

    def go(self, url: str) -> None:
        self.call("Page.navigate", url=url)
        self.wait(f"document.readyState === 'complete' && location.href.startsWith({url!r})")

    def reload(self) -> None:
        self.run("window.beforeReload = true")
        self.call("Page.reload")
        self.wait("document.readyState === 'complete' && !window.beforeReload")

    def picture(self, file: Path) -> None:
        """Save what the page looks like."""
        self.call("Page.bringToFront")  # A tab behind others paints nothing.
        file.write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))


@define(eq=False)
class Browser:
    """A running browser."""

    port: int
    connections: contextlib.ExitStack

    def open(self, url: str = "about:blank") -> Page:
        """A new tab."""
        request = urllib.request.Request(f"{self._address}/json/new?about:blank", method="PUT")
        page = self._attach(json.load(urllib.request.urlopen(request)))
        if url != "about:blank":
            page.go(url)
        return page

    def opened_by(self, page: Page, script: str) -> Page:
        """The tab that a script of another one opens."""
        known = {one["id"] for one in self._targets()}
        page.call("Runtime.evaluate", expression=script, userGesture=True)
        (target,) = wait_until(
            lambda: [one for one in self._targets() if one["id"] not in known], "a new tab"
        )
        return self._attach(target)

    @property
    def _address(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def _targets(self) -> list[dict[str, Any]]:
        found = json.load(urllib.request.urlopen(f"{self._address}/json"))
        return [one for one in found if one["type"] == "page"]

    def _attach(self, target: dict[str, Any]) -> Page:
        connection = self.connections.enter_context(
            connect(target["webSocketDebuggerUrl"], max_size=None, compression=None)
        )
        page = Page(target["id"], connection)
        page.call("Runtime.enable")
        page.call("Page.enable")
        return page

    def close(self, page: Page) -> None:
        """Close a tab."""
        page.connection.close()
        urllib.request.urlopen(f"{self._address}/json/close/{page.id}").close()


@contextlib.contextmanager
def browser() -> Iterator[Browser]:
    """A browser with a profile of its own, which is removed at the end."""
    program = shutil.which("chromium")
    assert program, "there is no browser: apt install chromium"
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        process = subprocess.Popen(
            [program, *OPTIONS, f"--user-data-dir={profile}", "about:blank"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            file = Path(profile) / "DevToolsActivePort"

            def port() -> int:
                assert process.poll() is None, "the browser ended"
                return int(file.read_text().split()[0]) if file.exists() and file.read_text() else 0

            with contextlib.ExitStack() as connections:
                yield Browser(wait_until(port, "the browser"), connections)
        finally:
            process.terminate()
            process.wait(DEADLINE_S)
