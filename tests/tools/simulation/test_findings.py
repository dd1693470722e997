"""A bug is announced before it shrinks, and neither a deadline nor Ctrl-C loses it."""

import pytest

from leftfold import Actor, App, command, invariant
from leftfold.testing import BrokenInvariant, SimulationFailed, simulate
from leftfold.tools.simulation.findings import Finding
from leftfold.tools.terminal import progress_bar


class Jar(Actor[str]):
    coins: int = 0

    @command
    def add(self) -> None:
        self.coins += 1

    @command
    def shake(self) -> None:
        pass

    @invariant
    def has_room(self) -> bool:
        return self.coins < 9


app = App(actors=[Jar])


def check_printed_test(text):
    names = {}
    exec(text[text.index("\nfrom ") :], names)  # noqa: S102
    with pytest.raises(BrokenInvariant):
        names["test_jar_has_room"]()


@pytest.mark.campaign
def test_ctrl_c_gives_the_shortest_history_so_far(monkeypatch, capsys):
    error_of, lengths = Finding._error_of, []

    def interrupt_once_shorter(finding, *arguments):
        if not lengths:
            assert "found a bug: invariant Jar.has_room is broken" in capsys.readouterr().err
        lengths.append(len(finding.history))
        if lengths[-1] < lengths[0]:
            raise KeyboardInterrupt
        return error_of(finding, *arguments)

    monkeypatch.setattr(Finding, "_error_of", interrupt_once_shorter)
    monkeypatch.setattr(progress_bar, "PLAIN_INTERVAL_S", 0)

    with pytest.raises(KeyboardInterrupt) as interrupt:
        simulate(app, determinism=False)

    assert f"from {lengths[0]} steps to {lengths[-1]} before Ctrl-C" in str(interrupt.value)
    assert f"shrinking, now {lengths[-1]} steps" in capsys.readouterr().err
    check_printed_test(str(interrupt.value))


@pytest.mark.long
def test_shrinking_has_a_deadline(monkeypatch, tmp_path):
    shrink = Finding.shrink

    def after_an_instant_search(finding, *arguments):
        finding.search_s = 0
        return shrink(finding, *arguments)

    monkeypatch.setattr(Finding, "shrink", after_an_instant_search)
    monkeypatch.setattr("leftfold.tools.simulation.findings.SHRINKING_S", 0)

    with pytest.raises(SimulationFailed, match="before the time ran out") as failure:
        simulate(app, determinism=False, directory=tmp_path)

    check_printed_test(f"\n{failure.value.test}")
