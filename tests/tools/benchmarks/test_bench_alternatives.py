"""Smoke test for the comparison with other systems."""

import asyncio

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.tools.benchmarks import alternatives
from leftfold.tools.benchmarks.rivals import postgresql_bank
from leftfold.tools.benchmarks.rivals.bank_interface import Bank


@pytest.mark.long
def test_it_compares_with_postgresql(capsys: pytest.CaptureFixture[str]) -> None:
    if reason := postgresql_bank.missing():
        pytest.skip(reason)
    report = alternatives.run(50, 0.01, 1)
    alternatives.show(report)

    for system in ("leftfold", "postgresql"):
        (results,) = report["systems"][system]
        assert list(results) == ["1", "64", "1000", "pipelined"]
        assert all(load["per_s"] > 0 for load in results.values())
    assert " x)" in capsys.readouterr().out


def test_it_says_how_to_install_postgresql(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(postgresql_bank, "missing", lambda: "install it")
    alternatives.show(alternatives.run(50, 0.01, 1, ["postgresql"]))

    assert "Not measured: postgresql: install it." in capsys.readouterr().out


def test_a_system_that_loses_money_is_an_error() -> None:
    bank = Bank(
        lambda *_: asyncio.sleep(0), lambda: asyncio.sleep(0, 7), lambda _: asyncio.sleep(0)
    )
    with pytest.raises(OperatorError, match="leaky holds 7 cents"):
        asyncio.run(alternatives._measure_system("leaky", bank, ["a"], 0.0))
