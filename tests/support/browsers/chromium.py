"""A real browser for tests: Debian's Chromium, headless, driven by the DevTools protocol."""

import base64
import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from attrs import define, field
from processes.replica import DEADLINE_S, wait_until
from websockets.sync.client import ClientConnection, connect

OPTIONS = (
    *("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"),
    *("--no-first-run", "--disable-background-networking", "--disable-component-update"),
    *("--disable-extensions", "--disable-sync", "--mute-audio", "--remote-debugging-port=0"),
    # Tests use several pages at once, so background tabs must not be throttled.
    *("--disable-background-timer-throttling", "--disable-renderer-backgrounding"),
    "--disable-backgrounding-occluded-windows",
    # Loading the address bar's popups would take two fifths of a start.
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup",
)


class Tab(ABC):
    """What a test can do in both Chromium and Firefox (firefox.py)."""

    errors: list[str]
    """The page's uncaught exceptions."""
    frames: list[bytes]
    """The WebSocket frames received between `record_frames` and the latest call."""

    @abstractmethod
    def run(self, script: str) -> Any:
        """Evaluate an expression, awaiting it if it is a promise. Script errors are raised here."""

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
        """Wait until an expression is truthy, and return its value."""

        def evaluate() -> Any:
            with contextlib.suppress(AssertionError):  # The page is still loading.
                return self.run(condition)
            return None

        return wait_until(evaluate, condition)


@define(eq=False)
class Page(Tab):
    """One tab."""

    id: str
    connection: ClientConnection
    errors: list[str] = field(factory=list)
    frames: list[bytes] = field(factory=list)
    _numbers: Iterator[int] = field(factory=lambda: itertools.count(1))

    def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Call a DevTools method, and collect the events that arrive before its result."""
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
        response = self.call(
            "Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True
        )
        assert "exceptionDetails" not in response, response["exceptionDetails"]
        return response["result"].get("value")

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

    def screenshot(self, file: Path) -> None:
        """Save a screenshot of the page."""
        self.call("Page.bringToFront")  # A background tab does not paint.
        file.write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))


@contextlib.contextmanager
def stopped(pid: int) -> Iterator[None]:
    """Stop a browser with all its processes, as closing a laptop does. Its connections stay open."""
    pids = [pid]
    try:
        for parent in pids:
            with contextlib.suppress(OSError):
                os.kill(parent, signal.SIGSTOP)
                for file in Path(f"/proc/{parent}/task").glob("*/children"):
                    pids += map(int, file.read_text().split())
        yield
    finally:
        for each in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(each, signal.SIGCONT)


@define(eq=False)
class Browser:
    """A running browser."""

    port: int
    connections: contextlib.ExitStack
    pid: int

    def open(self, url: str = "about:blank") -> Page:
        """Open a new tab."""
        request = urllib.request.Request(f"{self._address}/json/new?about:blank", method="PUT")
        page = self._attach(json.load(urllib.request.urlopen(request)))
        if url != "about:blank":
            page.go(url)
        return page

    def opened_by(self, page: Page, script: str) -> Page:
        """Run a script in `page` that opens a new tab, and return that tab."""
        known = {tab["id"] for tab in self._targets()}
        page.call("Runtime.evaluate", expression=script, userGesture=True)
        (target,) = wait_until(
            lambda: [tab for tab in self._targets() if tab["id"] not in known], "a new tab"
        )
        return self._attach(target)

    @property
    def _address(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def _targets(self) -> list[dict[str, Any]]:
        targets = json.load(urllib.request.urlopen(f"{self._address}/json"))
        return [target for target in targets if target["type"] == "page"]

    def _attach(self, target: dict[str, Any]) -> Page:
        connection = self.connections.enter_context(
            connect(
                target["webSocketDebuggerUrl"], max_size=None, compression=None, ping_interval=None
            )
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
    """Run a browser with a temporary profile."""
    program = shutil.which("chromium")
    assert program, "Chromium is missing: apt install chromium"
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        process = subprocess.Popen(
            [program, *OPTIONS, f"--user-data-dir={profile}", "about:blank"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            file = Path(profile) / "DevToolsActivePort"

            def port() -> int:
                assert process.poll() is None, "the browser exited"
                return int(file.read_text().split()[0]) if file.exists() and file.read_text() else 0

            with contextlib.ExitStack() as connections:
                yield Browser(wait_until(port, "the browser"), connections, process.pid)
        finally:
            process.terminate()
            process.wait(DEADLINE_S)
