"""Only a restart deploys: after a crash, a replica runs the code that it was started with."""

import os
import py_compile
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir, contextmanager
from pathlib import Path

import pytest
from processes import replica as replicas
from processes.cluster import cluster
from processes.replica import DEADLINE_S, replica, wait_until

import leftfold
from leftfold.actors.system_messages.operator_requests import PrepareCall
from leftfold.actors.system_messages.system_requests import NO_KEY
from leftfold.runtime.replica.topology import PROCESSES
from leftfold.runtime.supervisor.supervisor import EXIT_REPLACED
from leftfold.tools.replicas.operator_client import OperatorClient

pytestmark = pytest.mark.campaign

APP = """
from pathlib import Path
from leftfold import Actor, App, command
from leftfold.actors.cache import Cache
try:
    from discount import DISCOUNT
except ImportError:
    DISCOUNT = 0

TAX = int(Path(__file__).with_name("tax.txt").read_text())

class Cart(Actor[str]):
    total: int = 0

    @command
    def add(self) -> int:
        from rates.current import RATE
        self.total += 100 + RATE + TAX - DISCOUNT
        return self.total

app = App(actors=[Cart, Cache])
"""
FIRST = {"shop.py": APP, "rates/__init__.py": "", "rates/current.py": "RATE = 10", "tax.txt": "1"}
SECOND = {"shop.py": APP.replace("100", "200"), "rates/current.py": "RATE = 20", "tax.txt": "2"}


def write(folder, files):
    """Unpack a release with fixed times, as reproducible archives have them."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
        os.utime(folder / name, (1e9, 1e9))


@pytest.fixture
def folder(tmp_path):
    write(tmp_path / "app", FIRST)
    return tmp_path / "app"


def shop(folder, **config):
    return replica(folder.with_name("data"), "shop:app", app_directory=str(folder), **config)


def connect(running):
    address = f"{running.config.host}:{running.port}"
    return OperatorClient.connect(address, connect_s=DEADLINE_S, deadline_s=DEADLINE_S)


def add(client):
    command = client.prepare(PrepareCall(["Cart", "ann", "add"])).command
    return int(client.query(NO_KEY, client.send_encoded(command, "")).text)


def crash(running, process="logic"):
    generation = running.status()["generation"]
    running.kill(process)
    running.wait_for("ready", generation + 1)


@contextmanager
def load(running):
    """Yields the replies so far, and a function that waits for more of them."""
    totals = []
    is_done = threading.Event()

    def send():
        while not is_done.is_set():
            totals.append(add(client))

    def wait():
        count = len(totals)
        wait_until(lambda: len(totals) > count + 5 or sending.done(), "replies", running.output)

    with connect(running) as client, ThreadPoolExecutor() as pool:
        sending = pool.submit(send)
        try:
            wait()
            yield totals, wait
        finally:
            is_done.set()
        sending.result()


def steps(totals):
    return {after - before for before, after in zip([0, *totals], totals, strict=False)}


@pytest.mark.long
def test_under_load_no_crash_activates_the_release_on_disk_and_a_restart_does(folder):
    with shop(folder, resp_port=0) as running:
        running.wait_for("ready")
        write(folder, SECOND)  # Before the handler has imported its module.
        with load(running) as (totals, wait):
            for process in PROCESSES:
                crash(running, process)
                wait()
        assert steps(totals) == {111}
        assert "restart it to deploy" in running.output()
        assert running.stop() == 0
    assert not (running.directory / "started").exists()
    with shop(folder) as running, connect(running) as client:
        wait_until(lambda: abs(add(client) - add(client)) == 222, "the new build")


@pytest.mark.long
@pytest.mark.parametrize(
    "extra",
    [
        "open('tax.txt').close()",
        pytest.param("open('.env').close()", marks=pytest.mark.long),
        pytest.param("import too_large_for_the_log", marks=pytest.mark.long),
    ],
)
def test_the_folder_may_be_gone(folder, extra, monkeypatch):
    monkeypatch.setattr(replicas, "can_fork", lambda: False)
    large = f"NOISE = {os.urandom(4_500_000).hex()!r}"
    write(folder, {"shop.py": APP + extra, ".env": "", "too_large_for_the_log.py": large})
    with chdir(folder), shop(folder, resp_port=0) as running, connect(running) as client:
        os.chdir(folder.parent)
        assert add(client) == 111
        shutil.rmtree(folder)
        crash(running)
        assert add(client) == 222


@pytest.mark.long
@pytest.mark.parametrize("text", ["DISCOUNT = 5", "DISCOUNT = ("])
def test_a_file_that_was_only_added_is_not_deployed(folder, text):
    with shop(folder) as running, connect(running) as client:
        write(folder, {"discount.py": text})
        crash(running)
        assert [add(client), add(client)] == [111, 222]


def test_stale_bytecode_is_not_run(folder):
    for source in folder.rglob("*.py"):
        py_compile.compile(source)
    write(folder, SECOND)
    with shop(folder) as running, connect(running) as client:
        assert add(client) == 222


@pytest.mark.long
def test_a_member_goes_on_offering_a_build_that_is_not_active_yet(folder, tmp_path):
    with cluster(tmp_path, "shop:app", app_directory=str(folder)) as members:
        members.leader()
        write(folder, SECOND)
        for id in (1, 2, 3):
            members.stop(id)
            running = members.start(id)
            running.wait_for("ready")
            if id == 1:
                write(folder, {"shop.py": "import missing"})
                crash(running)
                write(folder, SECOND)
        with connect(running) as client:
            wait_until(lambda: abs(add(client) - add(client)) == 222, "the new build")


@pytest.mark.long
def test_under_another_leftfold_it_exits_and_has_lost_nothing(folder, tmp_path, monkeypatch):
    package = tmp_path / "site/leftfold"
    shutil.copytree(Path(leftfold.__file__).parent, package)
    for part in (leftfold.actors, leftfold.raft, leftfold.runtime, leftfold.shm):
        source = Path(part.__file__).parent
        shutil.copytree(source, package / source.name, dirs_exist_ok=True)
    monkeypatch.setenv("PYTHONPATH", str(package.parent))
    monkeypatch.setattr(replicas, "can_fork", lambda: False)

    with ExitStack() as stack:
        running = stack.enter_context(shop(folder))
        port = running.port
        with load(running) as (totals, wait):
            write(folder, SECOND)
            for process in PROCESSES:
                with (package / "runtime/errors.py").open("a") as file:
                    file.write("# Another release.\n")
                running.kill(process)
                assert running.process.wait(DEADLINE_S) == EXIT_REPLACED
                assert "leftfold was replaced" in running.status()["error"]
                running = stack.enter_context(shop(folder, port=port))
                running.wait_for("ready")
                wait()
    assert steps(totals) == {111, 222}
