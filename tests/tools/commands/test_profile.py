"""`leftfold profile`: the page of a real replica under load in a real browser, and the stack trees
for its flame graphs.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest
from processes.replica import read_metric, replica, wait_until
from test_top import LEDGER, under_load

from leftfold.runtime.replica.topology import PROCESSES
from leftfold.tools.cli import call
from leftfold.tools.commands.profile import page_of
from leftfold.tools.metrics import flame_graph as flames
from leftfold.tools.metrics.flame_graph import Frame, sampled, tree_of

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
OPTIONS = (
    *("--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    *("--disable-dev-shm-usage", "--enable-logging=stderr", "--virtual-time-budget=10000"),
    "--host-resolver-rules=MAP * ~NOTFOUND",
)


class Elements(HTMLParser):
    """The elements of the rendered page, by section."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.section = ""
        self.elements: dict[str, list[tuple[str, dict[str, str | None]]]] = {}
        self.root: dict[str, str | None] = {}
        self.text: dict[str, str] = {}
        self.feed(text)

    def handle_starttag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        """Record the element under the current section."""
        values = dict(attributes)
        if tag == "html":
            self.root = values
        if tag in ("section", "header"):
            self.section = values.get("id") or tag
        self.elements.setdefault(self.section, []).append((tag, values))

    def handle_data(self, data: str) -> None:
        """Record the text under the current section."""
        self.text[self.section] = self.text.get(self.section, "") + data

    def count(self, section: str, tag: str, kind: str | None = None) -> int:
        """How many elements of a kind a section has."""
        return sum(
            name == tag and (kind is None or values.get("class") == kind)
            for name, values in self.elements.get(section, [])
        )


def render(page: Path, user_data: Path) -> Elements:
    """Render the page in Chromium, which must log nothing to its console."""
    if CHROMIUM is None:
        pytest.skip("no Chromium: apt install chromium")
    process = subprocess.run(
        [CHROMIUM, *OPTIONS, f"--user-data-dir={user_data}", "--dump-dom", page.as_uri()],
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    assert "CONSOLE" not in process.stderr, process.stderr
    return Elements(process.stdout)


def content_of(page: Path) -> dict[str, Any]:
    """The data embedded in the page."""
    (embedded,) = re.findall(
        r'<script type="application/json" id="content">(.*?)</script>', page.read_text(), re.DOTALL
    )
    content: dict[str, Any] = json.loads(embedded)
    return content


@pytest.mark.long
def test_the_page_of_a_replica_under_load_draws_everything_in_a_browser(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = tmp_path / "report.html"
    with replica(tmp_path / "replica", LEDGER) as running, under_load(running):
        code = call(["profile", str(running.directory), "--seconds", "3", "-o", str(page)])
    content = content_of(page)
    elements = render(page, tmp_path / "chromium")

    output = capsys.readouterr()
    assert str(page) in output.out
    assert code == 0 or flames.FORBIDDEN in output.err
    assert elements.root.get("data-drawn") == "all"
    assert elements.count("waterfall", "g", "hop") == len(content["hops"]) == 6
    assert elements.count("percentiles", "path", "curve") == 4
    assert elements.count("throughput", "polyline", "line") == 1 + len(PROCESSES)
    assert elements.count("processes", "tr") == 1 + len(PROCESSES)
    assert elements.count("latencies", "tr") == 1 + len(content["curves"])
    assert content["commands"] > 0
    assert max(content["series"]["commands_per_s"]) > 0
    assert "Transfer" in [handler["message"] for handler in content["handlers"]]
    assert "Ledger.transfer" in elements.text["handlers"]
    for curve in content["curves"]:
        shares = [share for share, _ in curve["points"]]
        values = [value for _, value in curve["points"]]
        assert shares == sorted(shares)
        assert values == sorted(values)
        if curve["figures"]["count"]:
            assert shares[-1] == 1
            assert values[-1] == curve["figures"]["max"]
    for name in PROCESSES:
        flame = content["flames"][name]
        assert (flame["tree"] is None) == bool(flame["reason"])
    if content["flames"]["logic"]["tree"] is None:
        assert "ptrace" in elements.text["flames"]
    else:
        assert "Machine.apply" in json.dumps(content["flames"]["logic"]["tree"]) or (
            "apply" in json.dumps(content["flames"]["logic"]["tree"])
        )
        assert elements.count("flames", "g", "frame") >= 3


def test_the_page_loads_nothing_external_and_escapes_its_data(tmp_path: Path) -> None:
    page = page_of({"app": "</script><script>alert(1)</script>"})

    assert not re.search(
        r"""(src|href)\s*=|url\(|@import|https?://(?!www\.w3\.org/2000/svg)""", page
    )
    assert page.count("</script>") == 2
    path = tmp_path / "page.html"
    path.write_text(page)
    assert content_of(path) == {"app": "</script><script>alert(1)</script>"}


SLOW_APP = """
from leftfold import Actor, App, command

class Sieve(Actor[str]):
    @command
    def count(self) -> int:
        total = 0
        for number in range(300_000): total += number % 7
        return total

app = App(actors=[Sieve])
"""
CALLS = """
import sys, leftfold, sieve
with leftfold.BlockingClient.connect(sys.argv[1]) as client:
    while True:
        client.at(sieve.Sieve, "a").count()
"""


@pytest.mark.campaign
def test_the_flame_graph_of_logic_shows_the_line_of_a_handler(tmp_path, capsys):
    (tmp_path / "sieve.py").write_text(SLOW_APP)
    page = tmp_path / "report.html"
    with replica(tmp_path / "replica", "sieve:app", app_directory=str(tmp_path)) as running:
        command = [sys.executable, "-c", CALLS, f"127.0.0.1:{running.port}"]
        with subprocess.Popen(command, cwd=tmp_path) as client:
            try:
                wait_until(lambda: read_metric(running.directory, "consensus", "commands"), "calls")
                code = call(["profile", str(running.directory), "--seconds", "1", "-o", str(page)])
            finally:
                client.kill()
    output = capsys.readouterr()
    if flames.FORBIDDEN in output.err:
        pytest.skip("ptrace is not allowed")

    assert code == 0 and "Captured" not in output.out
    assert "Sieve.count (sieve.py:8)" in json.dumps(content_of(page)["flames"]["logic"])


def test_a_permission_error_is_explained(monkeypatch):
    def refuse(*arguments, **options):
        raise PermissionError

    monkeypatch.setattr(flames.sampling, "SampleProfiler", refuse)
    with sampled({"logic": os.getpid()}) as graphs:
        pass

    assert graphs["logic"].tree is None
    assert "SYS_PTRACE" in graphs["logic"].reason


def test_a_process_of_another_python_is_explained():
    other = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
    with other, sampled({"logic": other.pid}) as graphs:
        pass

    assert graphs["logic"].reason == flames.FORBIDDEN or "same Python" in graphs["logic"].reason


def test_one_frame_of_leftfold_stays_below_those_of_the_app() -> None:
    own = (Frame(flames.__file__, 1, name) for name in ("run", "work", "apply"))
    stack = (*own, Frame("/srv/shop.py", 7, "checkout"), Frame(json.__file__, 2, "dumps"))
    node = tree_of({stack: 1})

    frames = []
    while node["children"]:
        (node,) = node["children"]
        frames.append((node["name"], node["owner"]))
    assert frames == [
        ("apply (flame_graph.py)", "leftfold"),
        ("checkout (shop.py:7)", "app"),
        ("dumps (__init__.py)", "library"),
    ]


def test_stacks_become_a_tree_whose_parts_add_up() -> None:
    def children(node):
        return [(child["name"][0], child["value"]) for child in node["children"]]

    counts = {"abc": 3, "ab": 2, "ad": 4, "e": 1}
    stacks = {names: tuple(Frame("/srv/shop.py", 1, name) for name in names) for names in counts}
    tree = tree_of({stacks[names]: count for names, count in counts.items()})

    assert tree["value"] == 10
    assert children(tree) == [("a", 9), ("e", 1)]
    a = tree["children"][0]
    assert children(a) == [("b", 5), ("d", 4)]
    assert children(a["children"][0]) == [("c", 3)]


@pytest.mark.campaign
def test_a_dead_replica_is_an_error(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with replica(tmp_path / "replica", LEDGER) as running:
        running.kill("supervisor")
    assert call(["profile", str(running.directory)]) == 1

    assert "is not running" in capsys.readouterr().err


@pytest.mark.long
def test_a_page_that_breaks_is_noticed(tmp_path: Path) -> None:
    page = tmp_path / "report.html"
    page.write_text(page_of({"app": "no data"}))

    with pytest.raises(AssertionError, match="CONSOLE"):
        render(page, tmp_path / "chromium")
