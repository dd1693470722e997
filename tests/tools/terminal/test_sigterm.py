"""SIGTERM stops a coroutine cleanly, whenever it arrives."""

import asyncio
import signal
import subprocess
import sys

import pytest
from processes.replica import DEADLINE_S

from leftfold.tools.terminal.sigterm import run_until_sigterm, sigterm_as_interrupt

SIGNAL_IN_A_TASK = """
import asyncio, signal
from leftfold.runtime.web.cluster.cluster_link import ClusterLink
from leftfold.tools.commands.web import web

async def run(self):
    signal.raise_signal(signal.SIGTERM)
    await asyncio.Event().wait()

ClusterLink.run = run
raise SystemExit(web("leftfold.actors.exchange:app", port=0))
"""


def terminate():
    signal.raise_signal(signal.SIGTERM)


@pytest.mark.long
def test_a_web_server_stops_without_a_traceback_if_a_task_is_running():
    command = [sys.executable, "-P", "-c", SIGNAL_IN_A_TASK]
    process = subprocess.run(
        command, capture_output=True, text=True, timeout=DEADLINE_S, check=True
    )

    _, _, since_ready = process.stdout.partition("Ready on")
    assert since_ready.splitlines()[1:] == ["Stopped."]
    assert process.stderr == "leftfold: Using 127.0.0.1:7700.\n"


def test_the_work_ends_at_an_await_and_a_second_signal_lets_it_clean_up():
    steps = []

    async def work():
        try:
            terminate()
            steps.append("continued")
            await asyncio.Event().wait()
        finally:
            terminate()
            await asyncio.sleep(0)
            steps.append("cleaned up")

    with pytest.raises(KeyboardInterrupt):
        run_until_sigterm(work())

    assert steps == ["continued", "cleaned up"]


@pytest.mark.parametrize("method", ["__init__", "stop", "close"])
def test_a_signal_is_not_lost_while_the_loop_begins_or_ends(method, monkeypatch):
    original = getattr(asyncio.SelectorEventLoop, method)

    def with_signal(loop):
        original(loop)
        terminate()

    monkeypatch.setattr(asyncio.SelectorEventLoop, method, with_signal)
    with pytest.raises(KeyboardInterrupt):
        run_until_sigterm(asyncio.sleep(0))


def test_without_a_signal_the_result_is_returned_and_the_outer_handler_is_back():
    with sigterm_as_interrupt():
        assert run_until_sigterm(asyncio.sleep(0, "result")) == "result"
        with pytest.raises(KeyboardInterrupt):
            terminate()
