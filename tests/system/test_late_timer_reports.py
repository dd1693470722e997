"""Every tool tells the operator of a planted backlog of timers, and of the requests that wait for it."""

import contextlib
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from overdue import EACH_S, Mill
from paths import APPS
from processes.command import leftfold, start
from processes.console_server import console
from processes.replica import DEADLINE_S, RunningReplica, read_metric, replica, wait_until
from rich.console import Console

from leftfold import BlockingClient
from leftfold.tools.commands.stat import observe
from leftfold.tools.commands.top import render
from leftfold.tools.metrics.late_timers import REMEDY
from leftfold.tools.metrics.prometheus import Collector

pytestmark = pytest.mark.campaign

BUSIEST = "s late; the busiest is Mill.grind, with "
WAITING = "requests wait for the late timers, with 1 request queued here"
RUN_OUT = "wait_for_timers_s has run out"


@contextlib.contextmanager
def backlog(folder: Path, app: str) -> Iterator[tuple[RunningReplica, BlockingClient, float]]:
    """Also yields when the timers were due, which is at least a second ago."""
    with (
        replica(folder / "data", f"overdue:{app}") as running,
        BlockingClient.connect(f"127.0.0.1:{running.port}") as client,
    ):
        due_s = client.ask("a", Mill.plant()).timestamp()
        wait_until(lambda: late_ms(running) > 1_000, "the timers are late")
        yield running, client, due_s


@contextlib.contextmanager
def sending_stop(running: RunningReplica):
    arguments = ["call", "Mill", "a", "stop", "--dir", running.directory]
    with open(os.devnull, "r+") as nothing:
        process = start(arguments, (nothing, nothing, nothing), APPS)
    try:
        yield process
    finally:
        process.kill()
        process.wait(DEADLINE_S)


def late_ms(running: RunningReplica) -> int:
    return read_metric(running.directory, "consensus", "timers_late_ms")


def status(running: RunningReplica, *options: str) -> str:
    return leftfold("status", running.directory, *options).stdout


def top(running: RunningReplica) -> str:
    terminal = Console(width=80, height=24)
    with terminal.capture() as screen:
        terminal.print(render(terminal, observe(running.directory, 0.5)))
    return " ".join(screen.get().split())


def metrics(running: RunningReplica) -> dict[str, float]:
    samples = (each for family in Collector(running.directory).collect() for each in family.samples)
    return {" ".join([each.name, *each.labels.values()]): each.value for each in samples}


@pytest.mark.long
def test_late_timers_are_reported_with_the_busiest_method_until_they_have_caught_up(tmp_path):
    with backlog(tmp_path, "app") as (running, client, due_s):
        late_before_s = time.time() - due_s
        wait_until(lambda: late_ms(running) > 1_000 * late_before_s, "the lateness has grown")
        timers, scraped = json.loads(status(running, "--json"))["timers"], metrics(running)
        late_after_s = time.time() - due_s

        assert late_before_s < timers["late_ms"] / 1_000 <= late_after_s
        assert late_before_s < scraped["leftfold_consensus_timers_late_ms"] / 1_000 <= late_after_s
        assert timers["busiest_method"] == "Mill.grind" and 0.3 < timers["busiest_share"] <= 1
        assert not timers["requests_wait"] and not timers["wait_has_run_out"]
        assert EACH_S <= scraped["leftfold_timer_seconds_total Mill.grind"] <= late_after_s
        assert "leftfold_timer_seconds_total Mill.plant" not in scraped
        for shown in (status(running), top(running)):
            assert BUSIEST in shown and REMEDY in shown and "requests wait" not in shown
        with console(running.directory) as page:
            wait_until(lambda: BUSIEST in "".join(page.api("live")["timers"]), "the console does")

        client.ask("a", Mill.stop())
        wait_until(lambda: late_ms(running) == 0, "the timers have caught up")
        assert "timers are" not in status(running)


def test_status_says_what_requests_wait_for(tmp_path):
    with backlog(tmp_path, "patient_app") as (running, _, _), sending_stop(running) as waiting:
        wait_until(lambda: WAITING in status(running), "status says so")

        assert WAITING in top(running)
        assert metrics(running)["leftfold_consensus_waiting_for_timers"] == 1
        assert waiting.poll() is None

        running.end()
        assert "timers" not in status(running).replace(str(tmp_path), "")


@pytest.mark.long
def test_a_wait_that_has_run_out_is_reported_and_counted(tmp_path):
    with backlog(tmp_path, "impatient_app") as (running, client, _):
        wait_until(lambda: RUN_OUT in status(running), "status says so")
        assert metrics(running)["leftfold_consensus_timer_wait_expired"] == 1

        client.ask("a", Mill.stop())
        wait_until(lambda: RUN_OUT not in status(running), "the backlog is gone")
        scraped = metrics(running)
        assert scraped["leftfold_consensus_timer_wait_expired"] == 0
        assert scraped["leftfold_consensus_expired_timer_waits_total"] == 1
