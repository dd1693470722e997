"""The figures of a replica's web processes and FIX acceptor agree with what their clients count and
time, and with planted delays."""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from attrs import define, frozen
from browsers.chromium import browser as chromium
from fix_engines.peers import SocketPeer
from paths import APPS
from processes.command import leftfold, start
from processes.console_server import console
from processes.replica import DEADLINE_S, wait_until
from processes.web_server import PlainBrowser, RunningWebServer, plain_browser
from rich.console import Console

from leftfold.actors.protocol.slot_layout import REPLY, Status
from leftfold.runtime.metrics.server_metrics import FIX, OUTCOMES, REQUEST_NS
from leftfold.runtime.protocol import client_frames as frames
from leftfold.tools.commands.top import render
from leftfold.tools.metrics.diagnosis import diagnosis
from leftfold.tools.metrics.prometheus import Collector
from leftfold.tools.metrics.sample import Reading, Window, take_reading
from leftfold.tools.replicas.local_cluster import free_ports
from leftfold.tools.replicas.servers import listening_servers

pytestmark = pytest.mark.campaign

MS = 1_000_000
WEB = "web-1"
RATE = 50
SETTINGS = """
[web]
port = {web_port}
caller = "front_desk:who"
rate = {rate}
processes = {processes}
[fix]
port = {fix_port}
"""


@frozen
class Site:
    """A replica with its servers."""

    directory: Path
    web_port: int
    fix_port: int

    def reading(self) -> Reading:
        return take_reading(self.directory)

    def since(self, before: Reading, requests: int) -> Window:
        """A server counts an answer just after writing it, so this waits for so many."""

        def complete() -> Window | None:
            window = Window(before, self.reading())
            counts = (outcomes(window, name).total() for name in window.after.servers)
            return window if sum(counts) >= requests else None

        return wait_until(complete, f"{requests} requests are counted")

    def connect(self) -> "contextlib.closing[http.client.HTTPConnection]":
        return contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", self.web_port, DEADLINE_S)
        )

    def post(self, method: str, token: str = "ann") -> int:
        with self.connect() as link:
            link.request("POST", f"/ask/Desk/secret/{method}", "{}", bearer(token))
            return link.getresponse().status


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def outcomes(window: Window, server: str) -> Counter[str]:
    return +Counter({outcome: window.count(server, outcome) for outcome in OUTCOMES})


@contextlib.contextmanager
def running(folder: Path, processes: int = 1) -> Iterator[Site]:
    site = Site(folder / "data", *free_ports("127.0.0.1", 2))
    ports = {"web_port": site.web_port, "fix_port": site.fix_port}
    settings, output = folder / "leftfold.toml", folder / "output"
    settings.write_text(SETTINGS.format(**ports, rate=RATE, processes=processes))
    arguments = ["run", "front_desk:app", "--port=0", "--dir", site.directory, "--config", settings]
    with open(os.devnull) as nothing, output.open("w") as out:
        process = start(arguments, (nothing, out, out), APPS)
    try:
        wait_until(lambda: output.read_text().count(" For ") == 2, "both listen", output.read_text)
        assert listening_servers(site.directory) == {"web": True, "fix": True}
        yield site
    finally:
        process.terminate()
        process.wait(DEADLINE_S)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with running(tmp_path_factory.mktemp("site")) as site:
        assert site.post("serve") == 200
        wait_until(lambda: site.reading().counter(WEB, "ok"), "the first request is counted")
        yield site


def assert_times(window: Window, server: str, planted_ms: list[int], began_ns: int) -> None:
    """For requests that were sent one after another since `began_ns`."""
    times = window.histogram(server, REQUEST_NS)
    assert times.count == len(planted_ms)
    assert sum(planted_ms) * MS <= times.sum <= time.monotonic_ns() - began_ns
    assert times.max >= max(planted_ms) * MS
    assert times.p50 >= sorted(planted_ms)[(len(planted_ms) - 1) // 2] * MS


# HTTP


def test_http_requests_are_counted_by_outcome(site):
    before = site.reading()
    statuses = Counter(map(site.post, ["serve", "serve", "decline", "missing", "crash"]))
    while not statuses[429]:
        statuses[site.post("serve", "greedy")] += 1

    counted = outcomes(site.since(before, statuses.total()), WEB)

    assert (statuses[409], statuses[404], statuses[500]) == (1, 1, 1)
    assert counted == {"ok": statuses[200], "rejected": 2, "failed": 1, "refused": 1}


def test_a_slow_login_shows_in_the_web_servers_times(site):
    before, began_ns = site.reading(), time.monotonic_ns()
    for delay_ms in (0, 100, 300):
        assert site.post("serve", f"sleep-{delay_ms}") == 200

    # The event loop's timers may be a millisecond early.
    assert_times(site.since(before, 3), WEB, [0, 98, 298], began_ns)


def test_a_pause_between_requests_is_no_part_of_their_times(site):
    before, waited_ns = site.reading(), 0
    with site.connect() as link:
        for _ in range(2):
            link.putrequest("POST", "/ask/Desk/a/serve")
            link.putheader("Authorization", "Bearer ann")
            link.putheader("Content-Length", "2")
            link.endheaders()
            time.sleep(0.1)  # A slow upload.
            began_ns = time.monotonic_ns()
            link.send(b"{}")
            assert link.getresponse().read().isdigit()
            window = site.since(before, 1 + bool(waited_ns))
            waited_ns += time.monotonic_ns() - began_ns

    assert 0 < window.histogram(WEB, REQUEST_NS).sum <= waited_ns


def test_a_client_that_hangs_up_has_abandoned_its_request(site):
    before = site.reading()
    with site.connect() as link:
        link.request("POST", "/ask/Desk/a/serve", "{}", bearer("sleep-9000"))

    window = site.since(before, 1)

    assert outcomes(window, WEB) == {"abandoned": 1}
    assert window.histogram(WEB, REQUEST_NS).count == 0


# Pages


@define
class Page:
    browser: PlainBrowser
    ids: dict[str, int]
    number: int = 0

    def send(self, method: str, **arguments: int) -> None:
        self.number += 1
        body = msgspec.msgpack.encode(arguments)
        frame = frames.command(self.ids[method], self.browser.session, self.number, 1, b"a", body)
        self.browser.connection.send(frame)

    def ask(self, method: str, **arguments: int) -> int:
        self.send(method, **arguments)
        return self._status()

    def count(self) -> int:
        body = msgspec.msgpack.encode({})
        query = frames.query(self.ids["count"], self.browser.session, 1, b"a", body)
        self.browser.connection.send(query)
        return self._status()

    def _status(self) -> int:
        *_, status, _ = REPLY.unpack_from(self.browser.bytes())
        return status


@contextlib.contextmanager
def open_page(site: Site) -> Iterator[Page]:
    with plain_browser(RunningWebServer(None, f"http://127.0.0.1:{site.web_port}")) as browser:
        messages = browser.hello("pia")["schema"]["messages"]
        browser.connection.send(frames.open_session(browser.session))
        browser.bytes()
        yield Page(browser, {each["name"]: int(id) for id, each in messages.items()})


def test_a_pages_commands_and_queries_are_counted_and_timed(site):
    before = site.reading()
    with open_page(site) as page:
        began_ns = time.monotonic_ns()
        assert page.ask("serve", delay_ms=200) == Status.OK
        assert page.ask("decline") == Status.REJECTED
        assert page.ask("serve", unknown=1) == Status.BAD_REQUEST
        assert page.ask("crash") == Status.FAILED
        assert page.count() == Status.OK
        window = site.since(before, 5)
        assert_times(window, WEB, [200, 0, 0, 0, 0], began_ns)

    assert outcomes(window, WEB) == {"ok": 2, "rejected": 2, "failed": 1}


@contextlib.contextmanager
def stopped(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def test_a_page_that_closes_has_abandoned_its_requests(site):
    before = site.reading()
    with open_page(site) as page, stopped(before.status["pids"]["logic"]):
        page.send("serve")
        page.send("serve")
        page.browser.connection.close()
        window = site.since(before, 2)

    assert outcomes(window, WEB) == {"abandoned": 2}


# FIX


def test_fix_messages_are_counted_by_outcome(site):
    before = site.reading()
    with SocketPeer(site.fix_port, name="COUNTED") as member:
        assert member.log_on()[35] == "A"
        names = ("a", "silent", "decline", "b", "crash", "c")
        member.write(b"".join(member.message("D", f"11={name}|38=0|") for name in names))
        member.send("D", "11=invalid|38=many|")
        member.send("5")
        assert [member.next(35)[0] for _ in range(7)] == ["D", "j", "D", "j", "D", "3", "5"]
        window = site.since(before, 9)

    assert outcomes(window, FIX) == {"ok": 6, "rejected": 2, "failed": 1}
    assert window.histogram(FIX, REQUEST_NS).count == 9


def test_pipelined_orders_are_counted_one_by_one(site):
    before = site.reading()
    with SocketPeer(site.fix_port, name="PIPELINED") as member:
        member.log_on()
        names = ["a", "decline", "b"] * 200
        member.write(b"".join(member.message("D", f"11={name}|38=0|") for name in names))
        answers = Counter(member.next(35)[0] for _ in names)
        window = site.since(before, 1 + len(names))

    assert answers == {"D": 400, "j": 200}
    assert outcomes(window, FIX) == {"ok": 401, "rejected": 200}


def test_a_slow_order_shows_in_the_acceptors_times(site):
    before, began_ns = site.reading(), time.monotonic_ns()
    with SocketPeer(site.fix_port, name="TIMED") as member:
        member.log_on()
        for delay_ms in (100, 300):
            member.send("D", f"11=a|38={delay_ms}|")
            assert member.next(35) == ("D",)

        assert_times(site.since(before, 3), FIX, [0, 100, 300], began_ns)


def test_an_early_order_counts_once_and_only_when_its_gap_is_filled(site):
    before = site.reading()
    with SocketPeer(site.fix_port, name="EARLY") as member:
        member.log_on()
        member.send("D", "11=early|38=0|", number=3)
        assert member.next(35) == ("2",)
        member.send("D", "11=missing|38=100|", number=2)
        assert [member.next(11) for _ in range(2)] == [("missing",), ("early",)]
        member.send("D", "11=never|38=0|", number=9)
        assert member.next(35) == ("2",)

    window = site.since(before, 4)

    assert outcomes(window, FIX) == {"ok": 3, "abandoned": 1}
    assert window.histogram(FIX, REQUEST_NS).sum >= 2 * 100 * MS


# The processes


@contextlib.contextmanager
def sharing_a_core(pid: int) -> Iterator[None]:
    """With a busy program."""
    cores = os.sched_getaffinity(pid)
    with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as rival:
        try:
            for each in (pid, rival.pid):
                os.sched_setaffinity(each, {min(cores)})
            yield
        finally:
            rival.kill()
            os.sched_setaffinity(pid, cores)


def test_cpu_time_and_waits_for_a_core_add_up_to_the_clients_time(site):
    with sharing_a_core(site.reading().counter(WEB, "pid")):
        before = site.reading()
        assert site.post("serve", "spin-600") == 200
        window = site.since(before, 1)
    took_ns = window.histogram(WEB, REQUEST_NS).sum
    spent_ns = window.after.cpu_ns[WEB] - before.cpu_ns[WEB]
    waited_ns = window.after.core_wait_ns[WEB] - before.core_wait_ns[WEB]

    assert 600 * MS <= spent_ns < 750 * MS
    assert waited_ns > 200 * MS
    assert 0.7 * took_ns < spent_ns + waited_ns < 1.1 * window.seconds * 1e9


def test_the_diagnosis_names_a_saturated_web_server(site):
    def diagnosis_under_load() -> str:
        before = site.reading()
        assert site.post("serve", "spin-500") == 200
        return diagnosis(site.since(before, 1))

    wait_until(lambda: "The web server is saturated: web-1 used" in diagnosis_under_load(), "it is")
    assert "The web server took up to" in diagnosis_under_load()


@pytest.mark.long
def test_each_web_process_keeps_its_counts_through_a_restart(tmp_path):
    with running(tmp_path, processes=2) as site:
        before = site.reading()
        assert before.servers == ("fix", "web-1", "web-2")
        for _ in range(10):
            assert site.post("serve") == 200
        site.since(before, 10)
        for name in ("web-2", "fix"):
            os.kill(before.counter(name, "pid"), signal.SIGKILL)

        def restarts() -> list[int]:
            after = site.reading()
            return [after.counter(name, "restarts") for name in after.servers]

        wait_until(lambda: restarts() == [1, 0, 1], "both have been replaced")
        after = site.reading()
        assert after.counter("web-1", "ok") + after.counter("web-2", "ok") == 10
        assert after.counter("web-2", "pid") != before.counter("web-2", "pid")
        assert {"web-1", "web-2", "fix"} <= after.cpu_ns.keys()

    assert "(gone)" in leftfold("stat", site.directory).stdout.partition("web-2")[2]
    with running(tmp_path) as site:
        after = site.reading()
        assert after.servers == ("fix", "web-1")
        assert after.counter("fix", "restarts") == after.counter("web-1", "ok") == 0


# The tools


def test_every_tool_shows_the_same_counts(site):
    before = site.reading()
    assert site.post("decline", "secret-user") == 409
    window = site.since(before, 1)
    counts = {outcome: window.after.counter(WEB, outcome) for outcome in OUTCOMES}

    report = json.loads(leftfold("stat", site.directory, "--json", "--seconds=0.05").stdout)
    assert report["servers"][WEB]["requests"] == counts
    assert report["servers"][WEB][REQUEST_NS]["count"] == sum(counts.values()) - counts["abandoned"]
    assert "web-1" in leftfold("stat", site.directory, "--seconds=0.05").stdout

    samples = [each for family in Collector(site.directory).collect() for each in family.samples]
    own = [each for each in samples if each.labels.get("process") == WEB]
    assert {
        each.labels["outcome"]: each.value for each in own if "outcome" in each.labels
    } == counts
    assert {"leftfold_cpu_seconds_total", "leftfold_core_wait_seconds_total"} < {
        each.name for each in own
    }
    assert "secret" not in repr([each.labels for each in samples])

    for width, columns, expected in ((80, slice(6, 8), "0 1"), (160, slice(7, 12), "0 1 0 0 0")):
        terminal = Console(width=width, height=24)
        with terminal.capture() as screen:
            terminal.print(render(terminal, window, "v"))
        (row,) = (line for line in screen.get().splitlines() if line.startswith(f"{WEB}  "))
        assert row.split()[columns] == expected.split()

    with console(site.directory) as page:
        (card,) = (each for each in page.api("live")["servers"] if each["name"] == WEB)
        assert card["is_running"] and card["requests"].keys() == counts.keys()


@pytest.mark.long
def test_the_consoles_page_has_a_row_for_each_server(site):
    cards = "[...document.querySelectorAll('#live .card')]"
    table = f"{cards}.find((card) => card.textContent.startsWith('Servers')).querySelector('table')"
    with console(site.directory) as served, chromium() as tabs:
        page = tabs.open()
        page.go(served.url)
        page.wait("document.querySelector('#app').textContent")
        page.run(
            "[...document.querySelectorAll('nav button')].find((b) => b.textContent.includes('Live')).click()"
        )

        def shows_rejections() -> bool:
            site.post("decline")
            rows = page.wait(
                f"[...{table}.rows].map((row) => [...row.cells].map((cell) => cell.textContent))"
            )
            headings, acceptor, web = rows
            assert (acceptor[0], web[0]) == (FIX, WEB)
            return web[headings.index("Rejected")] != "0" and web[headings.index("p99")].endswith(
                "s"
            )

        wait_until(shows_rejections, "the web server's row shows them")
        assert page.errors == []
