"""What a replica says about a replay that differs."""

import contextlib
from types import ModuleType

import pytest

from leftfold import Actor, App, Folded, command
from leftfold.actors.testing import CommandFailed
from leftfold.runtime.logic.replay_diagnosis import diagnosed
from leftfold.runtime.logic.replay_digests import ReplayDigests
from leftfold.runtime.protocol.replay_verdict import ReplayVerdict
from leftfold.runtime.protocol.slots import EntryHeader, slots_of
from leftfold.runtime.replica.acknowledged import Acknowledged

library = ModuleType("library")


class Club(Actor[str]):
    names: list[str] = []  # noqa: RUF012

    @command
    def refer(self) -> None:
        library.work()

    @command
    def tidy(self) -> None:
        self.names = list({name.strip() for name in self.names})


def verdict_after(work: str, changes: str = "") -> ReplayVerdict:
    """The last command of a log has led to another digest than the acknowledged one."""
    exec(f"import time\ndef work(): {work}", vars(library))  # noqa: S102
    fold = Folded(App(actors=[Club]))
    with contextlib.suppress(CommandFailed):
        fold.at(Club, "a").refer()
    machine, entry = fold.machine, fold.log[-1]
    index = machine.state.index
    digests = ReplayDigests(Acknowledged(Acknowledged.pack(index, machine.digest ^ 1)))
    digests.restart(index - 1)
    header = EntryHeader(index, 1, 0, entry.kind, 0)
    digests.after(header, memoryview(entry.body), machine.digest, machine.app)
    verdict = diagnosed(digests, machine, changes)
    ((_, tag, slot),) = slots_of(memoryview(verdict.pack(4096)))
    assert ReplayVerdict.unpack(tag, slot) == verdict
    return verdict


@pytest.mark.parametrize(
    ("work", "finding", "advice"),
    [
        ("work()", "At 3.0, Club.refer for 'a' now raises RecursionError", "use a loop"),
        ("{}[7]", "now raises KeyError: 7 (<string>:2)", "not deterministic"),
        ("time.perf_counter()", "now fails with A110: work uses the clock", "leftfold.unchecked()"),
        ("pass", "test_replay_diagnosis.py:28 makes a set", "not deterministic"),
    ],
)
def test_it_says_what_happens_now_and_what_helps(work, finding, advice) -> None:
    verdict = verdict_after(work)
    assert finding in verdict.message and advice in verdict.advice
    assert "put back those versions" not in verdict.advice


def test_changed_libraries_come_before_other_suspects() -> None:
    verdict = verdict_after("pass", "Changed since this build first ran: rates 1 is now 2.")
    assert verdict.message.endswith("rates 1 is now 2.")
    assert "put back those versions" in verdict.advice
