"""An upgrade or a rollback of a large state takes a while, and is not reported as a stuck command."""

from types import SimpleNamespace

import pytest

from leftfold.runtime.replica.running_command import (
    APPLYING,
    BUILD_ENTRY,
    INDEX,
    RUNNING,
    RunningCommand,
)
from leftfold.runtime.supervisor import stalls as module
from leftfold.tools.replicas.event_text import messages_of


def reported(directory, index):
    """What a replica prints in 6 s of replaying this entry. Entry 9 changes the build."""
    config = SimpleNamespace(
        directory=directory, handler_budget_ms=1_000, query_budget_ms=2_000, peer_address="here"
    )
    running, lines = RunningCommand.create(directory / "running"), []
    running.words[RUNNING], running.words[INDEX], running.words[BUILD_ENTRY] = APPLYING, index, 9

    def observe(event, fields):
        lines.extend(text for text, _ in messages_of(event, fields, directory))

    stalls = module.Stalls(config, running, observe)
    for half in range(12):
        stalls.poll(half / 2, lambda number: None, served=False)
    return lines


@pytest.fixture(autouse=True)
def no_stack(monkeypatch):
    monkeypatch.setattr(module, "STACK_S", 0)


def test_a_change_of_build_is_named(tmp_path):
    first, second = reported(tmp_path, 9)

    assert first.startswith("Entry 9 (the conversion of the state for another build) has been")
    assert second.startswith("The conversion of the state for another build has run for 5 s")
    assert second.endswith("aborts it.")


def test_a_later_command_is_still_a_command(tmp_path):
    assert reported(tmp_path, 10)[-1].startswith("Stuck in the command at 10.0")
