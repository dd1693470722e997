"""A cluster moves from this Python to another one, as docs/operations/upgrading.md describes."""

import json
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest
from paths import APPS, ROOT
from portable_cart import Cart
from processes.cluster import cluster
from processes.replica import DEADLINE_S, replica, wait_until

from leftfold import BlockingClient, Rejected
from leftfold.runtime.protocol.slots import CONTROL_SNAPSHOT

pytestmark = pytest.mark.campaign
APP = "portable_cart:app"


def run(*command: object) -> "subprocess.CompletedProcess[str]":
    arguments = [*map(str, command)]
    return subprocess.run(arguments, cwd=APPS, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def other(tmp_path_factory: pytest.TempPathFactory) -> tuple[str, str]:
    """The newest other Python on the PATH, able to run this tree, and its version."""
    for minor in range(30, 10, -1):
        python = shutil.which(f"python3.{minor}")
        if python and minor != sys.version_info.minor and not run(python, "-V").returncode:
            break
    else:
        pytest.skip("there is no other Python on the PATH")
    found = run(python, "-c", "import leftfold.tools.cli as cli; print(cli.__file__)").stdout
    if found.strip() == str(ROOT / "tools/cli.py"):
        return python, f"3.{minor}"
    venv = tmp_path_factory.mktemp("python")
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    for step in (
        (python, "-m", "venv", "--without-pip", venv),
        (sys.executable, "-m", "pip", "--python", venv, "install", "--no-compile", *needed),
    ):
        if (done := run(*step)).returncode:
            pytest.skip(f"{python} cannot get leftfold's dependencies: {done.stderr[-500:]}")
    # The C modules use the stable ABI, so both Pythons share this installation of leftfold.
    link = f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n"
    (venv / f"lib/python3.{minor}/site-packages/leftfold.pth").write_text(link)
    return str(venv / "bin/python"), f"3.{minor}"


def check_under(python: str, directory: Path) -> dict:
    command = python, "-m", "leftfold.tools", "upgrade", "--check", APP, "--dir", directory
    done = run(*command, "--json")
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def shop(addresses: str, totals: list[float], stop: Event) -> int:
    """Send commands until told to stop; returns how many additions the cluster has applied."""
    with BlockingClient.connect(addresses, connect_s=DEADLINE_S, deadline_s=DEADLINE_S) as client:
        cart = client.at(Cart, "ann")
        while not stop.is_set():
            totals.append(cart.add(0.1 * (len(totals) % 7 + 1), f"tag {len(totals) % 11}"))
            with pytest.raises(Rejected, match="not in"):
                cart.require({"gift", "sale", "new", "tag 1"})
        return cart.count()


@pytest.mark.sampled
def test_a_rolling_restart_to_another_python_quarantines_nothing(
    other: tuple[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    python, _ = other
    totals: list[float] = []
    stop = Event()

    def wait_for_commands() -> None:
        wanted = len(totals) + 100
        wait_until(lambda: load.done() or len(totals) >= wanted, "more commands", running.output)
        assert not load.done(), f"{load.exception()!r}\n{running.output()}"

    with cluster(tmp_path, APP) as running, ThreadPoolExecutor(1) as pool:
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
        load = pool.submit(shop, addresses, totals, stop)
        try:
            wait_for_commands()
            monkeypatch.setattr(sys, "executable", python)  # Replicas are started with it.
            # A killed replica has no snapshot, so it replays what the old Python wrote.
            for id, end in zip((1, 2, 3), (running.kill, running.stop, running.kill), strict=True):
                end(id)
                running.start(id)
                running.wait_ready(id)
                wait_for_commands()
                # Before the leader's snapshots, the replicas compare their whole states.
                running.control(running.leader(), CONTROL_SNAPSHOT)
                wait_for_commands()
        finally:
            stop.set()
        assert load.result() == len(totals)
        running.agree()

        for member in running.replicas.values():
            assert Path(f"/proc/{member.pid('logic')}/exe").resolve() == Path(python).resolve()
            assert not member.events("quarantined") and not member.status()["quarantined"]
            assert len(member.events("starting")) == 2, member.output()
            assert "different results" not in member.output()
        report = check_under(python, running.path(1))
        assert report["passes"] and report["replay"]["compared"], report


@pytest.mark.long
def test_the_check_under_another_python_finds_an_error_that_it_words_differently(
    other: tuple[str, str], tmp_path: Path
) -> None:
    python, version = other
    data = tmp_path / "data"
    with replica(data, APP) as running, BlockingClient("127.0.0.1", running.port) as client:
        received = client.at(Cart, "ann").parse("")
    is_reworded = received not in run(python, "-c", "min([])").stderr

    report = check_under(python, data)

    assert report["passes"] != is_reworded and report["replay"]["compared"]
    assert f"Python 3.{sys.version_info.minor} is now {version}" in report["replay"]["changes"]
    named = [span["suspects"][0]["command"]["message"] for span in report["replay"]["spans"]]
    assert named == ["Cart.parse"] * is_reworded
