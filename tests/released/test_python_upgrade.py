"""A cluster goes from the latest release on an older Python to the current code on this one, by the
steps of docs/operations/upgrading.md: first Python, then leftfold."""

import json
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest
from paths import APPS
from portable_cart import Cart
from processes.replica import DEADLINE_S, wait_until
from test_mixed import CliReplica, Mixed, environment, release  # noqa: F401 (a fixture)

from leftfold import BlockingClient, Rejected
from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.protocol.slots import CONTROL_SNAPSHOT

pytestmark = pytest.mark.campaign
APP = "portable_cart:app"
OLDER = "3.11"
"""The oldest Python of the latest release."""
DEPENDENCIES = "attrs cffi posix-ipc msgspec cronsim tzdata cyclopts rich setproctitle xopen"
"""Those of the latest release."""


def run(*command, code=None):
    return subprocess.run(
        command, cwd=APPS, env=environment(code), capture_output=True, text=True, check=False
    )


@pytest.fixture(scope="module")
def older_python(tmp_path_factory):
    """An environment in which the unpacked release runs."""
    found = (shutil.which(f"python{OLDER}", path=folder) for folder in os.get_exec_path())
    # pyenv puts programs on the PATH for versions that are not selected, and these fail.
    python = next((each for each in found if each and not run(each, "-V").returncode), None)
    if python is None:
        pytest.skip(f"this needs python{OLDER} on the PATH")
    venv = tmp_path_factory.mktemp("python")
    install = sys.executable, "-m", "pip", "--python", venv, "install", *DEPENDENCIES.split()
    for step in ((python, "-m", "venv", "--without-pip", venv), install):
        if (done := run(*step)).returncode:
            pytest.skip(f"{python} cannot get the release's dependencies: {done.stderr[-500:]}")
    return str(venv / "bin/python")


def check(directory, code):
    """The report of `upgrade --check` on this Python, with a release or the current code."""
    command = sys.executable, "-m", "leftfold.tools", "upgrade", "--check", APP, "--dir", directory
    done = run(*command, "--json", code=code)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def shop(addresses, totals, stop):
    """Send commands until told to stop; returns how many additions the cluster has applied."""
    with BlockingClient.connect(addresses, connect_s=DEADLINE_S, deadline_s=DEADLINE_S) as client:
        cart = client.at(Cart, "ann")
        while not stop.is_set():
            totals.append(cart.add(0.1 * (len(totals) % 7 + 1), f"tag {len(totals) % 11}"))
            with pytest.raises(Rejected, match="not in"):
                cart.require({"gift", "sale", "new", "tag 1"})
        return cart.count()


class Carts(Mixed):
    folder = APPS


@pytest.mark.long
def test_rolling_restarts_to_this_python_and_this_code_fail_no_request(
    older_python,
    release,  # noqa: F811
    tmp_path,
    monkeypatch,
):
    totals, stop = [], Event()

    def wait_for_commands():
        wanted = len(totals) + 100
        wait_until(lambda: load.done() or len(totals) >= wanted, "more commands", running.output)
        assert not load.done(), f"{load.exception()!r}\n{running.output()}"

    def roll(code):
        report = check(running.path(1), code)
        assert report["passes"] and report["replay"]["compared"], report
        # A killed replica has no snapshot, so it replays what its predecessor wrote.
        for id, end in zip((1, 2, 3), (running.kill, running.stop, running.kill), strict=True):
            end(id)
            running.start(id, code)
            running.wait_ready(id)
            wait_for_commands()
            # Before the leader's snapshots, the replicas compare their whole states.
            running.control(running.leader(), CONTROL_SNAPSHOT)
            wait_for_commands()

    running = Carts(tmp_path, APP)
    with ThreadPoolExecutor(1) as pool:
        try:
            with monkeypatch.context() as patch:
                patch.setattr(sys, "executable", older_python)  # Replicas are started with it.
                for id in (1, 2, 3):
                    running.start(id, release)
            for id in (1, 2, 3):
                running.wait_ready(id)
            addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
            load = pool.submit(shop, addresses, totals, stop)
            wait_for_commands()
            roll(release)
            roll(None)
            stop.set()
            assert load.result() == len(totals)
            running.agree()
            shown = run(sys.executable, "-m", "leftfold.tools", "upgrade", "--connect", addresses)
            assert f"version {NEWEST}" in shown.stdout, shown
            for member in running.replicas.values():
                assert Path(f"/proc/{member.pid('logic')}/exe").samefile(sys.executable)
                assert not member.status()["quarantined"]
                assert "different results" not in member.output()
        finally:
            stop.set()
            running.end()


@pytest.mark.long
def test_the_check_on_this_python_finds_an_error_that_it_words_differently(
    older_python,
    release,  # noqa: F811
    tmp_path,
    monkeypatch,
):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "executable", older_python)
        old = CliReplica(release, tmp_path / "data", "--port", "0", app=APP, folder=APPS)
    try:
        old.wait_for("ready")
        with BlockingClient("127.0.0.1", old.port) as client:
            client.at(Cart, "ann").parse("")
    finally:
        old.end()

    report = check(tmp_path / "data", None)

    assert not report["passes"] and report["replay"]["compared"]
    assert f"Python {OLDER} is now 3.{sys.version_info.minor}" in report["replay"]["changes"]
    named = [span["suspects"][0]["command"]["message"] for span in report["replay"]["spans"]]
    assert named == ["Cart.parse"]
