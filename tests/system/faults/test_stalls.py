"""No handler or query stops a cluster permanently. Each test follows the printed remedy."""

import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from apps.stalling import Look, Work
from paths import APPS
from processes.cluster import cluster
from processes.command import leftfold
from processes.replica import DEADLINE_S, RunningReplica, refusal, replica, wait_until
from samples.app_sources import write

from leftfold import ActorFailed, BlockingClient, Skipped
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.slots import CONTROL_SKIP
from leftfold.runtime.replica.config import TransportLimits
from leftfold.tools.replicas.health import health_of

APP = "stalling:app"


@pytest.mark.long
def test_a_query_that_never_ends_or_crashes_is_answered_with_an_error(tmp_path: Path) -> None:
    with (
        replica(tmp_path / "replica", APP, query_budget_ms=1_000) as running,
        BlockingClient("127.0.0.1", running.port, deadline_s=DEADLINE_S) as client,
    ):
        client.ask("a", Work())
        with pytest.raises(ActorFailed, match="interrupted after 1000 ms"):
            client.query("a", Look("loops"))
        assert client.query("a", Look()).n == 1 and not running.events("died")

        for generation, behavior in enumerate(("crashes", "loops in C"), 2):
            with pytest.raises(ActorFailed, match="has crashed"):
                client.query("a", Look(behavior))
            running.wait_for("ready", generation)
            with pytest.raises(ActorFailed, match="is not run again"):
                client.query("a", Look(behavior))
        assert client.query("a", Look()).n == 1 and len(running.events("died")) == 2
    assert (
        "The query for key 'a' (Look, message 3) has crashed the logic process" in running.output()
    )


@pytest.mark.campaign
def test_a_crashing_query_does_not_reach_the_next_leader(tmp_path: Path) -> None:
    with cluster(tmp_path, APP) as running, BlockingClient.connect(running.addresses) as client:
        client.ask("a", Work())
        with pytest.raises(ActorFailed, match="has crashed"):
            client.query("a", Look("crashes"))
        assert client.ask("a", Work()).n == 2
        assert sum(len(member.events("died")) for member in running.replicas.values()) <= 1


@pytest.mark.long
def test_one_command_gets_a_stuck_cluster_going_again(tmp_path: Path) -> None:
    with (
        ThreadPoolExecutor(1) as pool,
        cluster(tmp_path, APP, handler_budget_ms=100, election_ms=1_000) as running,
        BlockingClient.connect(running.addresses, deadline_s=2 * DEADLINE_S) as client,
    ):
        client.ask("a", Work())
        answered = client.query_with_position("a", Look())[1][0]
        waiting = pool.submit(client.ask, "a", Work("loops"))
        first = running.replicas[1]
        stuck = wait_until(
            lambda: (report := first.status()["stuck"]) and report["index"] > answered and report,
            "stuck",
        )
        health = health_of(first.directory)
        assert (
            not health.is_serving and f"{stuck['index']}.0 (Work, message 2)" in health.description
        )

        with pytest.raises(OperatorError, match="a client may have been answered"):
            running.control(1, CONTROL_SKIP, operation="skip", index=answered, ordinal=0)
        with pytest.raises(OperatorError, match="only the command that it is stuck in"):
            position = {"index": stuck["index"], "ordinal": 1}
            running.control(running.leader(), CONTROL_SKIP, operation="skip", **position)

        (suggested,) = re.findall(r"`leftfold (skip .*)`", stuck["sentence"])
        result = leftfold(*shlex.split(suggested))
        assert result.returncode == 0 and "clients are served again" in result.stdout, result.stderr
        with pytest.raises(Skipped):
            waiting.result(DEADLINE_S)
        assert client.ask("a", Work()).n == 2
        wait_until(
            lambda: all(
                r.status()["state"] == "ready" and not r.status()["stuck"]
                for r in running.replicas.values()
            ),
            "all serve",
        )
        running.agree()


@pytest.mark.long
def test_a_stuck_replica_accepts_a_skip_despite_a_flood_of_commands(tmp_path: Path) -> None:
    """They fill the ring to logic, and the operator's request waits behind them."""
    limits = TransportLimits.smallest()
    with (
        ThreadPoolExecutor(1) as pool,
        replica(tmp_path / "replica", APP, handler_budget_ms=400, limits=limits) as running,
        BlockingClient("127.0.0.1", running.port, deadline_s=2 * DEADLINE_S) as client,
    ):
        commands = [("a", Work("loops")), *[("b", Work("x" * 800))] * 200]
        waiting = pool.submit(client.ask_many, commands)
        stuck = wait_until(lambda: running.status()["stuck"], "stuck")
        assert leftfold("status", running.directory).returncode == 4
        result = leftfold(
            "skip", f"{stuck['index']}.{stuck['ordinal']}", "--dir", running.directory
        )
        assert result.returncode == 0, result.stderr
        waiting.exception(DEADLINE_S)
        wait_until(lambda: client.query("b", Look()).n == 200, "all other commands are applied")


@pytest.mark.long
def test_a_poison_command_parks_a_cluster_until_it_is_skipped(tmp_path: Path) -> None:
    with (
        ThreadPoolExecutor(1) as pool,
        cluster(tmp_path, APP) as running,
        BlockingClient.connect(running.addresses, deadline_s=2 * DEADLINE_S) as client,
    ):
        client.ask("a", Work())
        waiting = pool.submit(client.ask, "a", Work("crashes"))
        wait_until(lambda: sum(map(running.alive, running.initial_members)) <= 1, "two are parked")
        assert max(len(member.events("died")) for member in running.replicas.values()) == 3
        parked = next(member for member in running.replicas.values() if member.events("parked"))
        ((index, ordinal),) = re.findall(
            r"each parked replica with --skip (\d+)\.(\d+)", parked.output()
        )

        def all_serve() -> bool:
            for id in running.initial_members:
                if not running.alive(id):
                    assert running.replicas[id].process.returncode == 3
                    running.start(id, skip=((int(index), int(ordinal)),))
            return all(
                member.status().get("state") == "ready" for member in running.replicas.values()
            )

        wait_until(all_serve, "all serve")
        with pytest.raises(Skipped):
            waiting.result(DEADLINE_S)
        assert client.ask("a", Work()).n == 2


@pytest.mark.long
def test_a_skip_of_a_command_in_the_snapshot_is_refused(tmp_path: Path) -> None:
    data = tmp_path / "replica"
    with replica(data, APP) as running:
        with BlockingClient("127.0.0.1", running.port) as client:
            client.ask("a", Work())
            client.ask("a", Work())
            index = client.query_with_position("a", Look())[1][0]
        running.stop()
    message = refusal(data, app=APP, skip=((index, 0),))
    (target,) = re.findall(r"`leftfold restore --to (\d+)`", message)
    assert leftfold("backup", data, tmp_path / "now.tar").returncode == 0
    result = leftfold("restore", tmp_path / "now.tar", tmp_path / "restored", "--to", target)
    assert result.returncode == 0, result.stderr
    with (
        replica(tmp_path / "restored", APP) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        assert client.query("a", Look()).n == 1


CONVERTING = """
    @upcast(from_version=0)
    @staticmethod
    def from_first(fields: Fields) -> Fields:
        behave("crashes")
        return fields

    @handler
"""


@pytest.mark.long
def test_a_build_whose_upcaster_crashes_is_not_activated(tmp_path: Path) -> None:
    data, source = tmp_path / "replica", (APPS / "stalling.py").read_text()
    source = source.replace("key=str)", "key=str, version=1)")
    source = source.replace("\n    @handler\n", CONVERTING, 1)
    source = source.replace("import App,", "import Fields, upcast, App,")
    new = write(tmp_path / "new", {"stalling.py": source})
    with replica(data, APP) as running, BlockingClient("127.0.0.1", running.port) as client:
        client.ask("a", Work())

    with (
        replica(data, APP, app_directory=str(new)) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        assert client.ask("a", Work()).n == 2
        assert "one of its upcasters hangs or crashes" in running.output()


MIGRATING = """
@migration
def migrate() -> None:
    behave(HOW)


app = App("""


@pytest.mark.long
@pytest.mark.parametrize("remedy", ["--skip", "--retry"])
def test_an_upgrade_that_crashes_is_skipped_or_retried(remedy: str, tmp_path: Path) -> None:
    """A library crashes in the migration. The remedy is to go back to the old code, or to install
    the library's next release."""
    data, source = tmp_path / "replica", (APPS / "stalling.py").read_text()
    source = source.replace("app = App(", MIGRATING).replace(
        "import App,", "import migration, App,"
    )
    site = tmp_path / "site-packages"
    header = f"import sys\nsys.path.append({str(site)!r})\nfrom moods import HOW\n"
    new = write(tmp_path / "new", {"stalling.py": header + source})
    write(site, {"moods.py": "HOW = 'crashes'\n"})
    with replica(data, APP) as running, BlockingClient("127.0.0.1", running.port) as client:
        client.ask("a", Work())
    parked = RunningReplica(data, APP, app_directory=str(new))
    assert parked.process.wait(DEADLINE_S) == 3
    (suggested,) = re.findall(rf"{remedy}(?: \d+\.0)?", parked.events("parked")[0]["error"])
    if remedy == "--retry":
        write(site, {"moods.py": "HOW = 'well'\n"})

    command = [sys.executable, "-Bm", "leftfold.tools", "run", APP, "--dir", data, "--port", "0"]
    cwd = new if remedy == "--retry" else APPS
    with subprocess.Popen(
        [*command, *suggested.split()], cwd=cwd, stdout=subprocess.PIPE, text=True
    ) as restarted:
        try:
            assert restarted.stdout is not None
            (port,) = re.findall(r"Ready on [\d.]+:(\d+)", restarted.stdout.readline())
            with BlockingClient("127.0.0.1", int(port)) as client:
                assert client.ask("a", Work()).n == 2
        finally:
            restarted.terminate()
