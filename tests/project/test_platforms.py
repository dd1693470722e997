"""The wheels for Windows and ARM Linux work, under Wine and qemu, and agree with this machine.

They are built from the working tree, which needs a package index and conda-forge.
"""

import json
import os
import random
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from campaign_length import rounds
from paths import APPS, ROOT, SUPPORT
from processes.cluster import cluster
from processes.other_platforms import OtherPython, clean_variables, on_arm, on_windows

from leftfold import BlockingClient
from leftfold.actors.ledger import Deposit

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600), pytest.mark.xdist_group("platforms")]

HERE = OtherPython([sys.executable], clean_variables())
LEFTFOLD = ("-m", "leftfold.tools")
NEED_LINUX = {
    "machine/requests/test_imports.py": "starts servers",
    "machine/test_steady_memory.py": "asks glibc what is allocated",
    "machine/recording/test_handler_times.py": "reads shared memory",
    "machine/jobs/test_final_methods.py": "imports an operator's command",
    "machine/test_guards_in_c.py": "imports the logic process",
    "machine/test_leaks.py": "imports a benchmark",
    "machine/test_timer_effect_keys.py": "simulates clusters",
    "plain/test_large_apps.py": "analyzes builds as a replica does",
    "protocol/test_plain_text.py": "tests a replica's reports",
    "schema/test_newer_syntax.py": "loads builds as a replica does",
    "fields/test_constraints.py": "needs pydantic, whose library Wine 8 cannot load",
    "fields/test_compiled_constraints.py": "needs pydantic too",
    "fields/test_pydantic_features.py": "needs pydantic too",
    "test_app_warnings.py::test_the_reference_lists": "walks symbolic links",
    "test_everyday_types.py": "imports the web server",
    "indexes/test_items_and_prefixes.py": "imports the web server",
    "codec/test_former_names.py": "imports the web server",
    "determinism/test_handler_calls.py::test_tracers_signals": "needs POSIX signals",
    "determinism/test_handler_calls.py::test_intercepted_functions_are_still": "needs dir_fd",
    "determinism/test_breakpoints.py": "tests a replica's reports",
    "fix/test_fix_first_day.py": "imports an operator's command",
    "machine/requests/test_operator_commands.py": "imports an operator's command",
    "machine/requests/test_terminal_queries.py": "imports an operator's command",
    "releases/test_loaded_values.py": "imports an operator's command",
    "checks/mistakes/test_utc_dates.py": "loads builds as a replica does",
    "schema/test_known_fields.py": "starts a gateway",
    "declared/test_hooks.py": "imports an operator's command",
    "test_table_shrinking.py": "asks Linux what is resident",
    "test_cache.py": "starts Redis",
    "test_cache_dumps.py": "starts Redis",
    "test_private_events.py": "starts replicas",
    "test_message_sizes.py": "imports the exporter and its services",
}
"""What does not run on Windows, of tests/actors."""

BALLOTS = """
from collections import Counter
from leftfold import Actor, App, command, query

class Poll(Actor[str]):
    votes: dict[str, str] = {}

    @command
    def vote(self, voter: str, choice: str) -> None:
        self.votes[voter] = choice

    @query
    def results(self) -> list[tuple[str, int]]:
        return Counter(self.votes.values()).most_common()

app = App(actors=[Poll])
"""
VOTER = """
import asyncio, os, sys
from leftfold import BlockingClient, Client
from ballots import Poll

async def main():
    votes, after_failover = 0, 0
    with BlockingClient.connect(sys.argv[1]) as blocking:
        async with Client.connect(sys.argv[1]) as client:
            while after_failover < 20:
                blocking.at(Poll, "lunch").vote(f"b{votes}", "soup")
                await client.ask("lunch", Poll.vote(f"a{votes}", "pizza"))
                votes += 1
                after_failover += os.path.exists("killed")
                if votes == 20:
                    print("voting", flush=True)
            expected = [("soup", votes), ("pizza", votes)]
            assert blocking.at(Poll, "lunch").results() == expected
            assert await client.query("lunch", Poll.results()) == expected
    print("counted")

asyncio.run(main())
"""


@pytest.fixture(scope="module")
def windows(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OtherPython]:
    with on_windows(tmp_path_factory.mktemp("windows")) as python:
        yield python


@pytest.fixture(scope="module")
def arm(tmp_path_factory: pytest.TempPathFactory) -> OtherPython:
    return on_arm(tmp_path_factory.mktemp("arm"))


@pytest.fixture
def project(windows: OtherPython, tmp_path: Path) -> Path:
    assert "docker compose up" in windows.run(*LEFTFOLD, "new", "my-poll", cwd=tmp_path)
    return tmp_path / "my-poll"


def test_a_new_project_passes_its_tests_on_windows(windows: OtherPython, project: Path) -> None:
    assert "5 passed" in windows.run("-m", "pytest", "-q", cwd=project)

    refusal = windows.run(*LEFTFOLD, "dev", cwd=project, code=1)
    assert "needs Linux" in refusal and "WSL" in refusal


@pytest.mark.parametrize("command", ["types my_poll:app -o", "schema freeze my_poll:app --file"])
def test_windows_writes_the_same_file(windows: OtherPython, project: Path, command: str) -> None:
    windows.run(*LEFTFOLD, *command.split(), "there", cwd=project)
    HERE.run(*LEFTFOLD, *command.split(), "here", cwd=project)

    assert (project / "there").read_bytes() == (project / "here").read_bytes()


def test_a_simulation_finds_a_bug_on_windows(windows: OtherPython, project: Path) -> None:
    (project / "simulated.py").write_text(
        "from leftfold.testing import simulate\n"
        "from my_poll import Poll, app\n"
        "print(simulate(app, histories=10).histories, 'passed')\n"
        "def is_empty(): return not any(poll.votes for poll in Poll.all())\n"
        "simulate(app, invariants=[is_empty])\n"
    )
    output = windows.run("simulated.py", cwd=project, code=1)

    assert "10 passed" in output and "def test_is_empty" in output
    assert "data directories need Linux" in output


def test_both_clients_on_windows_survive_a_failover(windows: OtherPython, project: Path) -> None:
    (project / "voter.py").write_text(VOTER)
    (project / "ballots.py").write_text(BALLOTS)
    with cluster(project.parent, "ballots:app", app_directory=str(project)) as running:
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
        with windows.start("voter.py", addresses, cwd=project) as voter:
            try:
                assert voter.stdout is not None
                assert (line := voter.stdout.readline()) == "voting\n", line + voter.stdout.read()
                running.kill(running.leader())
            finally:
                (project / "killed").touch()

            assert voter.communicate()[0] == "counted\n"


def test_the_actor_tests_pass_on_windows(windows: OtherPython) -> None:
    left_out = [f"--deselect=tests/actors/{name}" for name in NEED_LINUX if "::" in name]
    files = sorted(
        path.relative_to(ROOT).as_posix() for path in ROOT.glob("tests/actors/**/test_*.py")
    )
    portable = [file for file in files if file.removeprefix("tests/actors/") not in NEED_LINUX]
    chosen = sorted(random.sample(portable, rounds(len(portable))))
    pytest_ = ("-P", "-m", "pytest", "-q", "-p", "no:cacheprovider")

    # A new file that imports Linux's code should fail at once, and not when it is drawn.
    windows.run(*pytest_, "--collect-only", "-q", *portable, cwd=ROOT)
    print(windows.run(*pytest_, *chosen, *left_out, cwd=ROOT))


def assert_same_digests(other: OtherPython) -> None:
    logs = [("samples.domain_logs", name) for name in ("exchange", "ledger", "tickets")]
    for program in (("apps.surveying",), *logs):
        assert other.run("-m", *program, cwd=SUPPORT) == HERE.run("-m", *program, cwd=SUPPORT)


def test_a_history_has_the_same_digests_on_windows(windows: OtherPython) -> None:
    assert_same_digests(windows)


def test_a_history_has_the_same_digests_on_arm(arm: OtherPython) -> None:
    assert_same_digests(arm)


def test_a_replica_on_arm_writes_a_log_that_replays_here(arm: OtherPython, tmp_path: Path) -> None:
    if "ModuleNotFoundError" in arm.start("-c", "import posix_ipc", cwd=tmp_path).communicate()[0]:
        pytest.skip("a replica needs posix-ipc, which has no wheel for this Python on ARM")
    probe = "from leftfold.shm.doorbell import adopt_orphans; adopt_orphans(True)"
    if "Invalid argument" in arm.start("-c", probe, cwd=tmp_path).communicate()[0]:
        pytest.skip("this qemu refuses PR_SET_CHILD_SUBREAPER, which the supervisor needs")
    options = ("--dir", tmp_path / "data", "--port=0", "--json", f"--end-with={os.getpid()}")
    with arm.start(*LEFTFOLD, "run", "leftfold.actors.ledger:app", *options, cwd=APPS) as replica:
        try:
            assert replica.stdout is not None
            lines: list[str] = []
            while '"ready"' not in (line := replica.stdout.readline()):
                assert line, "".join(lines)
                lines.append(line)
            with BlockingClient(*json.loads(line)["address"]) as client:
                balances = [client.ask("bank", Deposit("ann", 2**33)).cents for _ in range(100)]
        finally:
            replica.send_signal(signal.SIGINT)
            output, _ = replica.communicate()

    assert replica.returncode == 0, output
    assert balances == [count * 2**33 for count in range(1, 101)]
    state = (*LEFTFOLD, "state", "--dir", "data", "Ledger", "bank")
    assert str(balances[-1]) in HERE.run(*state, cwd=tmp_path)
    assert HERE.run(*state, cwd=tmp_path) == arm.run(*state, cwd=tmp_path)
