"""`leftfold dev`: a save shows which replies change; a broken save changes nothing."""

import http.server
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Self

import pytest
from faults.network import network
from processes.console_server import RunningConsole
from processes.replica import DEADLINE_S, shm_leftovers, wait_until
from services.external_services import leftfold, page_module

from leftfold.actors.schema.compatibility import Incompatibility
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.journal.segments import READ_BYTES
from leftfold.tools.cli import call
from leftfold.tools.commands.dev import Session
from leftfold.tools.commands.parts import dev_ports
from leftfold.tools.commands.parts.dev_check import Check, check_server
from leftfold.tools.commands.parts.dev_files import forget_compiled, is_save, is_source
from leftfold.tools.commands.parts.dev_processes import Processes
from leftfold.tools.commands.parts.run_display import PROGRESS
from leftfold.tools.history.comparing.answer_groups import AnswerGroups
from leftfold.tools.history.comparing.upgrade_check import UpgradeCheck
from leftfold.tools.replicas.local_cluster import free_ports
from leftfold.tools.replicas.status_file import is_leftfold
from leftfold.tools.terminal.console import stdout_console

BANK = """
from leftfold.actors import App, Command, Context, actor, handler, message

FEE = 0

@message(id=1)
class Balance:
    cents: int

@message(id=2)
class Move(Command[Balance]):
    cents: int

@actor(id=1, key=str)
class Account:
    cents: int = 0

    @handler
    def move(self, command: Move, context: Context) -> Balance:
        self.cents += command.cents - FEE
        return Balance(self.cents)

app = App(actors=[Account])
"""


class Dev:
    """One `leftfold dev` in a directory with bank.py."""

    def __init__(self, root: Path, *options: str, terminal: int | None = None) -> None:
        self.root = root
        self.output = root.with_suffix(".out")
        with self.output.open("wb") as output:
            self.process = subprocess.Popen(
                [
                    *(["setsid", "--ctty"] if terminal else []),
                    *(sys.executable, "-P", "-m", "leftfold.tools", "dev", "bank:app"),
                    *("--port", "0", *options),
                ],
                cwd=root,
                stdin=terminal or subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                # Linux shares the cores among sessions, and all pytest workers are in one.
                start_new_session=not terminal,
                env={**os.environ, "COLUMNS": "200", "TMPDIR": str(root.parent), "BROWSER": "true"},
            )

    def wait_for(self, wanted: str, times: int = 1) -> str:
        def matching_output() -> str | None:
            text = self.output.read_text()
            assert self.process.poll() is None, text
            return text if text.count(wanted) >= times else None

        output: str = wait_until(matching_output, f"{wanted!r}, {times} times")
        return output

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        """The replica always exits together with `leftfold dev`."""
        self.process.kill()
        self.process.wait(DEADLINE_S)

    @property
    def port(self) -> int:
        return int(re.findall(r"Ready on 127\.0\.0\.1:(\d+)", self.output.read_text())[-1])


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    directory = tmp_path / "app"
    directory.mkdir()
    (directory / "bank.py").write_text(BANK)
    yield directory
    assert shm_leftovers(directory / "leftfold-data") == []


@pytest.mark.long
def test_it_starts_the_console(root: Path):
    (port,) = free_ports("127.0.0.1", 1)
    with Dev(root, f"--console-port={port}") as dev:
        url = re.search(r"Console on (\S+)", dev.wait_for("Console on "))[1]
        assert re.fullmatch(rf"http://127.0.0.1:{port}/\w{{32}}/", url)
        assert RunningConsole(url, dev.process).indexed()["app"] == "bank:app"
        dev.process.terminate()
        assert dev.process.wait(DEADLINE_S) == 0


@pytest.mark.long
def test_it_serves_a_network_address_with_the_variable_of_the_compose_file(root: Path, monkeypatch):
    monkeypatch.setenv("LEFTFOLD_INSECURE_I_KNOW", "true")
    with network(), Dev(root, "--host", "0.0.0.0", "--no-console") as dev:
        dev.wait_for("Ready on 0.0.0.0:")
        dev.process.terminate()
        assert dev.process.wait(DEADLINE_S) == 0


@pytest.mark.long
def test_a_save_shows_changed_replies_and_the_new_code_keeps_the_state(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(str(root))
    import bank  # pyright: ignore[reportMissingImports]

    with Dev(root) as dev:
        dev.wait_for("Ready on")
        with BlockingClient("127.0.0.1", dev.port) as client:
            assert client.ask("alice", bank.Move(100)).cents == 100
            assert client.ask("alice", bank.Move(50)).cents == 150
        (root / "bank.py").write_text(BANK.replace("FEE = 0", "FEE = 1"))
        output = dev.wait_for("Balance(cents=148)")
        assert output.rindex("Ready on") < output.index("the new code answers")
        with BlockingClient("127.0.0.1", dev.port) as client:
            after = client.ask("alice", bank.Move(1)).cents

        assert "the new code answers 2 differently" in output
        assert (
            "  Move(cents=50) to alice\n"
            "    was       Balance(cents=150)\n"
            "    would be  Balance(cents=148)\n"
        ) in output
        assert after == 150  # Earlier commands are unaffected; the fee applies from now on.

        (root / "bank.py").write_text("def broken(:\n")
        output = dev.wait_for("Not reloaded")
        with BlockingClient("127.0.0.1", dev.port) as client:
            assert client.ask("alice", bank.Move(1)).cents == 150
        assert "SyntaxError" in output and "cannot load" not in output

        (root / "bank.py").write_text(BANK.replace("cents: int = 0", "cents: str = ''"))
        output = dev.wait_for("`leftfold dev --fresh`")
        assert "cannot load the state" in output
        with BlockingClient("127.0.0.1", dev.port) as client:
            assert client.ask("alice", bank.Move(1)).cents == 150

        (root / "bank.py").write_text(BANK.replace("FEE = 0", "FEE = 1  # as before"))
        output = dev.wait_for("as before")
        assert output.count("Ready on") == 3
        assert re.search(r"answers the last (\d+ commands|command) as before", output)

        pids = json.loads((root / "leftfold-data" / "replica.json").read_text())["pids"].values()
        dev.process.send_signal(signal.SIGTERM)
        assert dev.process.wait(DEADLINE_S) == 0
        assert not any(is_leftfold(pid) for pid in pids)
        assert "Traceback" not in dev.output.read_text()


COUNTER = """
from leftfold import Actor, App, command

class Counter(Actor[str], allow="anyone"):
    total: int = 0

    @command(web=True)
    def add(self, step: int) -> str:
        self.total += self.total * 0 + step
        return repr(self.total)

app = App(actors=[Counter])
"""


def add(url: str, body: dict[str, object]) -> str:
    request = urllib.request.Request(
        f"{url}/ask/Counter/a/add", json.dumps(body).encode(), {"Content-Type": "application/json"}
    )
    with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
        return json.load(response)


TALLY = """
import logging
from leftfold import Actor, App, command

class Tally(Actor[str]):
    total: int = 0

    @command
    def add(self) -> int:
        self.total += 1
        print("printed", self.total)
        logging.getLogger("tally").debug("logged %d", self.total)
        logging.getLogger("tally").info("a wrong call", extra={"name": "ann"})
        return self.total

    @command
    def fill(self) -> int:
        while self.total < 5:
            pass
        return self.total

app = App(actors=[Tally], strict_releases=True)
"""


def tally_call(root: Path, method: str) -> subprocess.Popen[bytes]:
    words = [sys.executable, "-m", "leftfold.tools", "call", "Tally", "a", method]
    return subprocess.Popen(words, cwd=root, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)


@pytest.mark.long
def test_handlers_are_heard_and_a_save_gets_past_an_endless_loop(root: Path):
    (root / "bank.py").write_text(TALLY)
    with Dev(root, "--no-console") as dev:
        dev.wait_for("Ready on")
        assert tally_call(root, "add").communicate()[0].split() == [b"1"]
        output = dev.wait_for("fails wherever its level is on")
        assert "printed 1" in output and re.search(r"logged 1 \(at \d+\.0, Tally 'a'", output)

        with tally_call(root, "fill") as stuck:
            dev.wait_for("correct that and save")
            stuck.kill()
        (root / "bank.py").write_text(TALLY.replace("pass", "self.total += 2"))
        assert "So the next start skips it" in dev.wait_for("Ready on", times=2)
        assert tally_call(root, "fill").communicate()[0].split() == [b"5"]
        dev.process.terminate()
        assert dev.process.wait(DEADLINE_S) == 0


def test_all_clashes_are_reported_at_once(root: Path, monkeypatch, capsys):
    monkeypatch.chdir(root)
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.delitem(sys.modules, "bank", raising=False)
    monkeypatch.setattr(dev_ports, "is_running", lambda directory: True)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        (root / "leftfold.toml").write_text(f"[fix]\nport = {port}\n")
        assert call(["dev", "bank:app", f"--port={port}", f"--web={port}"]) == 1
    said = " ".join(capsys.readouterr().err.split())
    assert said.count(f"Cannot listen on 127.0.0.1:{port}: it is in use.") == 3
    assert all(each in said for each in ("with --dir", "with --port", "with --web", "under [fix]"))
    assert "when you save" not in said


@pytest.mark.long
def test_its_workers_send_webhooks_to_loopback_without_a_flag(root: Path):
    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(204)
            self.end_headers()

    bodies = []
    with (
        page_module("effects", "alarms", root) as alarms,
        http.server.HTTPServer(("127.0.0.1", 0), Receiver) as server,
    ):
        (root / "bank.py").write_text((root / "alarms.py").read_text())
        with Dev(root, "--no-console") as dev:
            dev.wait_for("Ready on")
            with BlockingClient(port=dev.port) as client:
                client.ask("a", alarms.Alarm.ring(f"http://127.0.0.1:{server.server_port}/"))
            server.timeout = DEADLINE_S
            with leftfold(root.with_suffix(".log"), "work", "bank:app", cwd=root, no_proxy="*"):
                server.handle_request()

    assert bodies == [b'{"ringing": true}']


@pytest.mark.long
def test_a_save_keeps_the_page_open_regenerates_the_types_and_prints_two_lines(root: Path):
    (root / "bank.py").write_text(COUNTER)
    types = root / "app.d.ts"
    subprocess.run(
        [sys.executable, "-m", "leftfold.tools", "types", "bank:app", "-o", types],
        cwd=root,
        check=True,
    )
    statuses, saved = [], threading.Event()

    def browse():
        while not saved.wait(0.02):
            try:
                with urllib.request.urlopen(f"{url}/leftfold.js", timeout=DEADLINE_S) as response:
                    statuses.append(response.status)
            except OSError as error:
                statuses.append(getattr(error, "reason", error))

    with Dev(root, "--web=0", "--no-console") as dev:
        url = re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1]
        assert add(url, {"step": 1}) == "1"
        assert url.endswith(":" + (root / "leftfold-data/web-port").read_text())  # For Vite.
        before, port = dev.output.read_text(), dev.port
        browser = threading.Thread(target=browse)
        browser.start()
        try:
            (root / "bank.py").write_text(COUNTER.replace("step: int", "step: int, why: str = ''"))
            dev.wait_for("Ready on", times=2)
            wait_until(lambda: "why?: string" in types.read_text(), "the new types")
            assert add(url, {"step": 1, "why": "new"}) == "2"
            dev.wait_for("as before")
        finally:
            saved.set()
            browser.join()

        assert 200 in statuses
        assert not any(isinstance(status, ConnectionRefusedError) for status in statuses)
        assert dev.port == port
        printed = dev.output.read_text().removeprefix(before).splitlines()
        progress = "|".join(kind.label for kind in PROGRESS.values())  # Shown on a slow machine.
        assert len([line for line in printed if not re.search(progress, line)]) == 2, printed


@pytest.mark.long
def test_values_are_dropped_only_after_an_answer(root: Path):
    with_last = COUNTER.replace("total: int = 0", "total: int = 0\n    last: int = 0")
    (root / "bank.py").write_text(with_last.replace("return", "self.last = step; return"))
    keyboard, terminal = os.openpty()
    try:
        with Dev(root, "--web=0", "--no-console", terminal=terminal) as dev:
            url = re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1]
            assert add(url, {"step": 5}) == "5"
            (root / "bank.py").write_text(COUNTER)
            assert "Counter.last is gone, and 1 Counter actor" in dev.wait_for("type `drop`")

            os.write(keyboard, b"drop\n")

            dev.wait_for("Values were dropped")
            assert add(url, {"step": 1}) == "6"
    finally:
        os.close(keyboard)
        os.close(terminal)


@pytest.mark.long
def test_an_incompatible_change_offers_empty_data_and_keeps_the_old(root: Path):
    (root / "bank.py").write_text(COUNTER)
    keyboard, terminal = os.openpty()
    try:
        with Dev(root, "--web=0", "--no-console", terminal=terminal) as dev:
            url = re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1]
            assert add(url, {"step": 5}) == "5"
            changed = COUNTER.replace("int = 0", "str = ''").replace("step: int", "step: str")
            (root / "bank.py").write_text(changed)
            dev.wait_for("type `reset`")

            os.write(keyboard, b"reset\n")

            dev.wait_for("Ready on", times=2)
            assert add(url, {"step": "x"}) == "'x'"
            dev.process.terminate()
            assert dev.process.wait(DEADLINE_S) == 0
    finally:
        os.close(keyboard)
        os.close(terminal)
    (root / "bank.py").write_text(COUNTER)
    with Dev(root, "--web=0", "--no-console", "--dir=leftfold-data.1") as dev:
        url = re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1]
        assert add(url, {"step": 1}) == "6"
        dev.process.terminate()
        assert dev.process.wait(DEADLINE_S) == 0


@pytest.mark.parametrize(
    ("path", "app", "is_watched"),
    [
        ("bank.py", "bank:app", True),
        ("bank/rules.py", "bank:app", True),
        ("leftfold.toml", "bank:app", True),
        ("test_bank.py", "bank:app", False),
        ("bank_test.py", "bank:app", False),
        ("tests/data.py", "bank:app", False),
        ("conftest.py", "bank:app", False),
        (".venv/lib/x.py", "bank:app", False),
        ("pages/index.html", "bank:app", False),
        ("test.py", "test:app", True),
        ("test_drive.py", "test_drive:app", True),
    ],
)
def test_tests_are_not_watched_unless_they_are_the_app(path, app, is_watched):
    assert is_source(Path(path), app) == is_watched


@pytest.mark.parametrize(
    ("path", "is_new", "reloads"),
    [
        ("rules", True, True),
        ("rules", False, False),
        ("leftfold-data", True, False),
        ("leftfold-data/builds/bank.py", True, False),
        ("leftfold-data.1/builds/bank.py", True, False),
    ],
)
def test_a_new_package_is_a_save_and_the_replicas_files_are_not(root, path, is_new, reloads):
    for name in ("rules/__init__.py", "leftfold-data/builds/bank.py"):
        (root / name).parent.mkdir(parents=True)
        (root / name).touch()

    assert is_save(root / path, root, root / "leftfold-data", "bank:app", is_new=is_new) == reloads


@pytest.mark.long
def test_a_save_ends_an_import_that_hangs(root: Path):
    with Dev(root, "--no-console") as dev:
        dev.wait_for("Ready on")
        began = root / "began"
        (root / "bank.py").write_text(f"import signal\nopen({str(began)!r}, 'w')\nsignal.pause()\n")
        wait_until(began.exists, "the import")

        (root / "bank.py").write_text(BANK + "SAVED = 1\n")

        dev.wait_for("Ready on", times=2)


@pytest.mark.long
def test_an_older_copy_that_replaces_the_project_is_left_intact(root: Path):
    (root / "bank.py").write_text(COUNTER)
    with Dev(root, "--web=0", "--no-console") as dev:
        url = re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1]
        assert add(url, {"step": 1}) == "1"
        # The replica goes on meanwhile, and this file must not be ahead of the copy's journal.
        acknowledged = (root / "leftfold-data/acknowledged").read_bytes()
        copy = shutil.copytree(root, root.with_name("copy"))
        (copy / "leftfold-data/acknowledged").write_bytes(acknowledged)
        assert add(url, {"step": 10}) == "11"

        root.rename(root.with_name("moved"))
        copy.rename(root)

        assert dev.process.wait(DEADLINE_S) == 1
        assert f"{root} was removed or replaced" in dev.output.read_text()
    with Dev(root, "--web=0", "--no-console") as dev:
        url = re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1]
        assert add(url, {"step": 1}) == "2"


@pytest.mark.long
def test_the_replica_does_not_outlive_dev(root: Path) -> None:
    dev = Dev(root)
    dev.wait_for("Ready on")
    pids = json.loads((root / "leftfold-data" / "replica.json").read_text())["pids"].values()
    # The console, and the interpreters of the replica and of the checks.
    wait_until(lambda: len(children_of(dev.process.pid)) >= 3, "the interpreters")
    pids = [*pids, *children_of(dev.process.pid)]
    dev.process.kill()
    dev.process.wait(DEADLINE_S)

    wait_until(lambda: not any(is_leftfold(pid) for pid in pids), "all of them are gone")


def children_of(pid: int) -> list[int]:
    lists = Path(f"/proc/{pid}/task").glob("*/children")
    return [int(child) for path in lists for child in path.read_text().split()]


@pytest.mark.long
def test_a_check_reads_the_code_late_and_reports_after_the_log_is_gone(root: Path, monkeypatch):
    (root / "bank.py").write_text(COUNTER)
    with Dev(root, "--web=0", "--no-console") as dev:
        add(re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1], {"step": 5})
        dev.process.terminate()
        assert dev.process.wait(DEADLINE_S) == 0
    monkeypatch.chdir(root)
    data = root / "leftfold-data"

    with closing(check_server(data)) as server:
        server.prepare()
        (root / "bank.py").write_text(COUNTER.replace("+ step", "- step"))
        with closing(Check(server, "bank:app", data, 200)) as check:
            assert check.refusal() == ""
            shutil.rmtree(data / "journal")
            shutil.rmtree(data / "snapshots")
            check.request_report()

            assert wait_until(check.report, "the report")["different_answers"] == 1


@pytest.mark.long
def test_a_save_does_not_stop_a_replica_whose_log_has_a_hole(root: Path):
    source = COUNTER.replace("step: int", "step: int, note: str = ''")
    (root / "bank.py").write_text(source)
    with Dev(root, "--web=0", "--no-console") as dev:
        url = re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1]
        for _ in range(60):
            add(url, {"step": 1, "note": "x" * 50_000})
        with (root / "leftfold-data/journal/00000001.log").open("r+b") as segment:
            segment.seek(READ_BYTES)
            segment.write(bytes(READ_BYTES))

        (root / "bank.py").write_text(source + "SAVED = 1\n")

        dev.wait_for("Not reloaded. The journal is damaged")
        assert add(url, {"step": 1}) == "61"


@pytest.mark.long
def test_a_save_starts_no_interpreter_and_imports_the_app_six_times(
    root: Path, monkeypatch: pytest.MonkeyPatch
):
    starts, imports = root.with_name("starts"), root.with_name("imports")

    def counting(file: Path) -> str:
        file.touch()
        return f"import os\nos.write(os.open({str(file)!r}, os.O_WRONLY | os.O_APPEND), b'.')\n"

    root.with_name("sitecustomize.py").write_text(counting(starts))
    monkeypatch.setenv("PYTHONPATH", str(root.parent))
    source = counting(imports) + COUNTER
    (root / "bank.py").write_text(source)
    with Dev(root, "--web=0", "--no-console") as dev:
        url = re.search(r"For browsers on (\S+)\.", dev.wait_for("For browsers on"))[1]
        add(url, {"step": 5})
        imports.write_text("")

        (root / "bank.py").write_text(source + "SAVED = 1\n")
        dev.wait_for("as before")

        # Both builds in the check and in logic, logic's trial of the sources, and the web server.
        assert len(imports.read_text()) == 6
        (root / "bank.py").write_text(source + "SAVED = 2\n")
        dev.wait_for("as before", times=2)
        # `dev` itself, and those that fork replicas, web servers and checks.
        assert len(starts.read_text()) == 4


def test_an_app_outside_the_current_directory_is_refused(
    root: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(root)

    code = call(["dev", "leftfold.actors.ledger:app"])

    assert code == 1
    assert f"`leftfold dev` watches {root}" in capsys.readouterr().err


def test_without_watchfiles_the_remedy_is_named(
    root: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(root)
    monkeypatch.setitem(sys.modules, "watchfiles", None)

    code = call(["dev", "bank:app"])

    assert code == 1
    assert "pip install watchfiles" in capsys.readouterr().err


@pytest.mark.campaign
def test_a_save_within_the_same_second_does_not_use_stale_bytecode(tmp_path: Path) -> None:
    """Python validates cached bytecode only by the source's size and its mtime in seconds."""
    source = tmp_path / "same_second.py"
    command = [sys.executable, "-c", "import same_second; print(same_second.FEE)"]
    fees: list[str] = []
    for fee in ("0", "1"):
        source.write_text(f"FEE = {fee}\n")
        os.utime(source, (1_700_000_000, 1_700_000_000))
        forget_compiled([source])
        process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
        fees.append(process.stdout.strip())

    assert fees == ["0", "1"]


def test_a_save_passes_on_the_warnings_of_the_check(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    dropped = Incompatibility("actor", 1, False, "Poll: the data of nickname is dropped.")
    check = UpgradeCheck("new", 1, 2, 1, AnswerGroups(None), is_known=True, findings=[dropped])
    poll = {"actor": "Poll", "key": "lunch", "quarantine": None}
    check.state.add(poll | {"state": {"votes": 1}}, poll | {"state": {"votes": 2}})
    check.replay.different = 1

    processes = Processes("polls:app", tmp_path, "127.0.0.1", 0, None, None, print)
    Session(processes, tmp_path, 200, stdout_console(soft_wrap=True)).show(check.to_dict())

    output = capsys.readouterr().out
    assert "warning: Poll: the data of nickname is dropped." in output
    assert "no longer gives the results that clients received" in output
    assert re.search(r"Poll +lunch +votes +1 +2", output)


@pytest.mark.long
def test_it_starts_the_fix_acceptor_and_keeps_its_port_across_saves(root: Path):
    (root / "bank.py").write_text("from leftfold.actors.fx import app\n")
    (root / "members.toml").write_text('[BANK]\npassword = "secret"\n')
    (root / "leftfold.toml").write_text(
        '[fix]\nport = 0\ncomp-id = "VENUE"\nmembers = "members.toml"\n'
    )

    def accepts() -> bool:
        with socket.socket() as member:
            return member.connect_ex(("127.0.0.1", port)) == 0

    with Dev(root, "--no-console") as dev:
        port = int(re.search(r"For FIX on \S+:(\d+)", dev.wait_for("For FIX on"))[1])
        assert accepts()
        (root / "bank.py").write_text("from leftfold.actors.fx import app\nSAVED = 1\n")
        dev.wait_for("Ready on", times=2)
        wait_until(accepts, "the next acceptor")
