"""Buggy handlers on real replicas: clients and operators see the failures."""

import json
from contextlib import closing

import pytest
from processes.command import leftfold
from processes.replica import APPS, replica, wait_until
from samples.written_log import SESSION, WrittenLog
from shaky_bank import Balance, Deposit, Everything, SetFault, app

from leftfold import ActorFailed, BlockingClient
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.tools.cli import call
from leftfold.tools.commands.parts.run_display import Display
from leftfold.tools.metrics.prometheus import Collector

APP = "shaky_bank:app"


def metric(directory, name):
    samples = (sample for family in Collector(directory).collect() for sample in family.samples)
    return {sample.labels.get("handler"): sample.value for sample in samples if sample.name == name}


@pytest.mark.long
def test_an_operator_sees_failures_and_retries_what_is_parked(tmp_path, capsys):
    def leftfold(*arguments, code=0):
        assert call([*map(str, arguments)]) == code
        return "".join(capsys.readouterr())

    def failures():
        return running.status().get("failures") or {}

    directory = tmp_path / "data"
    with replica(directory, APP) as running, BlockingClient(port=running.port) as client:
        parked = ("parked", "--connect", f"127.0.0.1:{running.port}")
        assert leftfold(*parked) == "Nothing is parked.\n"
        with pytest.raises(ActorFailed, match="IndexError: with 5 cents") as failed:
            client.ask("a", Deposit(5, "bug"))
        for key in "ab":
            client.ask(key, SetFault("bug"))
            client.ask(key, Everything())
        wait_until(lambda: failures().get("parked") == 2, "both timers are parked")

        position = f"{failed.value.index}.{failed.value.ordinal}"
        status = leftfold("status", directory)
        assert f"Account.deposit failed once, at {position}: IndexError: with 5 cents" in status
        assert "Account.interest failed 2 times" in status and "2 timers or results" in status
        assert "Account.deposit failed once" in leftfold("stat", directory)
        assert metric(directory, "leftfold_parked") == {None: 2}
        assert metric(directory, "leftfold_handler_failures_total")["Account.interest"] == 2
        Display(directory).observe("handler_failed", running.events("handler_failed")[0], 0.0)
        assert f"leftfold replay {directory} --to {position} --pdb" in capsys.readouterr().err

        running.kill("logic")
        running.wait_for("ready", generation=2)
        wait_until(lambda: failures().get("parked") == 2, "they are still parked")
        assert failures()["counts"] == {}, "a replay does not report failures again"

        parked = ("parked", "--connect", f"127.0.0.1:{running.port}")
        assert "timer Interest of Account 'a', due" in leftfold(*parked)
        first, second = json.loads(leftfold(*parked, "--json"))["parked"]
        assert first["failure"].endswith("IndexError: with 11 cents")
        assert leftfold(*parked, "--discard", second["id"]) == "Discarded 1.\n"
        assert "Nothing with id" in leftfold(*parked, "--retry", second["id"], code=1)
        assert "is not an id" in leftfold(*parked, "--retry", "first", code=1)
        with BlockingClient(port=running.port) as again:
            again.ask("a", SetFault(""))
            assert leftfold(*parked, "--retry", "all") == "Retried 1.\n"
            wait_until(lambda: again.query("a", Balance()).cents == 11, "the timer fires")
            assert again.query("b", Balance()).cents == 1
        wait_until(lambda: failures()["parked"] == 0, "nothing is parked")


@pytest.mark.campaign
def test_the_tools_that_replay_a_log_show_the_message(tmp_path):
    with closing(WrittenLog(tmp_path / "data", app, APP)) as log:
        log.append(EntryKind.TERM_START, [BuildRecord("", NEWEST).encode()])
        log.commands(log.open_session())
        log.commands(log.command("a", Deposit(1)), log.command("a", Deposit(4, "bug")))
    until = "'5 cents' in (reason or '')"

    for command, *options in (["trace", SESSION.hex(), "2"], ["replay", "--until", until]):
        result = leftfold(command, log.directory, *options, cwd=APPS)
        assert result.returncode == 0, result.stderr
        assert "IndexError: with 5 cents" in " ".join(result.stdout.split())
