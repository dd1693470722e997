"""A replica checks invariants at each snapshot, and `replay` finds the command that broke one."""

from pathlib import Path

import pytest
from planted import rounding
from processes.command import leftfold
from processes.console_server import save_log
from processes.replica import APPS, read_metric, replica, wait_until

from leftfold import BlockingClient
from leftfold.testing import Folded
from leftfold.tools.cli import call


def replay(directory: Path, *options: str) -> str:
    result = leftfold("replay", directory, *options, cwd=APPS)
    return result.stderr + result.stdout


@pytest.mark.campaign
def test_a_broken_invariant_is_reported_and_the_replica_keeps_serving(tmp_path: Path):
    directory = tmp_path / "data"
    with (
        replica(directory, "planted.rounding:app") as running,
        BlockingClient.connect(f"127.0.0.1:{running.port}") as client,
    ):
        client.ask("alice", rounding.Deposit(100))
        assert call(["snapshot", "--dir", str(directory)]) == 0
        assert read_metric(directory, "logic", "broken_invariants") == 0
        client.ask("alice", rounding.Split(31, "bob", "carol"))
        assert call(["snapshot", "--dir", str(directory)]) == 0
        wait_until(lambda: "money_is_conserved is broken" in running.output(), "the warning")
        assert read_metric(directory, "logic", "broken_invariants") == 1
        client.ask("alice", rounding.Deposit(1))


@pytest.mark.long
def test_a_long_log_is_checked_at_intervals_only_on_request(tmp_path: Path):
    fold, positions = Folded(rounding.app, strict=False), {}
    commands = {
        100: ("brief", rounding.Deposit(5_000)),
        101: ("brief", rounding.Split(5_000, "a", "b")),
        2_345: ("a", rounding.Split(1, "b", "c")),
        2_800: ("rich", rounding.Deposit(5_000)),
    }
    for number in range(3_000):
        fold.ask(*commands.get(number, (f"account {number % 50}", rounding.Deposit(1))))
        positions[number] = f"{fold.machine.state.index}.0"
    directory = save_log(fold, "planted.rounding:app", tmp_path / "data")
    output = replay(directory, "--invariants", "--no-exact")
    assert f"after {positions[2_345]}, invariant money_is_conserved is broken" in output
    assert "checked at intervals" in output
    assert "No invariant is broken" in replay(directory, "--invariants", "--to=2000")
    assert "is older" in replay(directory, "--invariants", "--from=2900")
    is_rich = "--until=any(account.cents == 5000 for account in Account.all())"
    assert f" {positions[2_800]} of" in replay(directory, is_rich, "--no-exact")
    output = replay(directory, is_rich)
    assert f" {positions[100]} of" in output and "--no-exact is much faster" in output
    # A match that every periodic check misses is still found.
    assert f" {positions[100]} of" in replay(directory, is_rich, "--no-exact", "--to=2700")
