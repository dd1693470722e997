"""`leftfold set --from` resumes without setting any value twice."""

import json
import signal
from pathlib import Path

import pytest
from operating import FoldedOperator, plan_rows

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.actors.system_messages.operator_requests import Attribution
from leftfold.runtime.client import ClientError, Disconnected
from leftfold.runtime.client.outcomes import attach
from leftfold.runtime.errors import OperatorError
from leftfold.tools.commands.set import _set_rows
from leftfold.tools.corrections import leftovers
from leftfold.tools.corrections.row_files import RowFile

KEYS = "abcdef"
ROWS = "key,cents\n" + "".join(f"{key},500\n" for key in KEYS)


class Wallet(Actor[str]):
    cents: int = 0
    note: str | None = "new"

    @command
    def add(self, cents: int) -> None:
        self.cents += cents


@pytest.fixture
def fold(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    fold = Folded(App(actors=[Wallet]))
    for key in KEYS:
        fold.at(Wallet, key).add(0)
    return fold


def planned(fold, name, content=None):
    if content is not None:
        Path(name).write_text(content, newline="")
    return plan_rows(fold, "Wallet", RowFile.read(Path(name)))


def run(bulk, *, as_json=False):
    why = Attribution("set Wallet", "ann@desk", "ticket 4711")
    _set_rows(bulk, why, yes=True, dry_run=False, json=as_json)


def with_second_batch(bulk, ask_many):
    """The first batch has the row of a, and the second those of b and c."""
    batches = iter([bulk.client.ask_many, ask_many])
    bulk.client.ask_many = lambda pairs: next(batches)(pairs)
    return bulk


def balances(fold):
    return [fold.actor(Wallet, key).cents for key in KEYS]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_after_a_signal_a_spent_balance_is_not_credited_again(fold, number):
    def interrupted(pairs):
        signal.raise_signal(number)
        return FoldedOperator(fold).ask_many(pairs)

    previous = signal.signal(number, signal.default_int_handler)
    try:
        with pytest.raises(OperatorError, match=r"(?s)Interrupted.*3 rows.*--from lost\.rest\.csv"):
            run(with_second_batch(planned(fold, "lost.csv", ROWS), interrupted))
        assert signal.getsignal(number) is signal.default_int_handler
    finally:
        signal.signal(number, previous)
    fold.at(Wallet, "b").add(-500)

    run(planned(fold, "lost.rest.csv"))

    assert balances(fold) == [500, 0, 500, 500, 500, 500]
    assert sorted(path.name for path in Path().iterdir()) == ["lost.csv", "lost.rest.csv"]


def test_a_second_signal_ends_the_wait(fold):
    def stuck(_):
        signal.raise_signal(signal.SIGTERM)
        signal.raise_signal(signal.SIGTERM)

    with pytest.raises(OperatorError, match=r"Outcome unknown: lines 3-4 of lost\.csv, saved in"):
        run(with_second_batch(planned(fold, "lost.csv", ROWS), stuck))
    assert Path("lost.unknown.csv").read_text() == "key,cents\nb,500\nc,500\n"


@pytest.mark.parametrize("is_raised", [False, True])
def test_rows_whose_outcome_is_unknown_are_kept_apart(fold, capsys, is_raised):
    unsent = Disconnected("no leader")
    unsent.applied = False

    def cut_off(_):
        outcomes = [ClientError("no reply"), unsent]
        if is_raised:
            attach(interruption := KeyboardInterrupt(), outcomes)
            raise interruption
        return outcomes

    with pytest.raises(OperatorError, match="Do not repeat"):
        run(with_second_batch(planned(fold, "lost.csv", ROWS), cut_off), as_json=True)

    report = json.loads(capsys.readouterr().out)
    assert report["unknown"] == {"file": "lost.unknown.csv", "rows": [3]}
    assert report["not_applied"] == {"file": "lost.rest.csv", "rows": [4, 5, 6, 7]}


@pytest.mark.parametrize(
    ("name", "content", "notes"),
    [
        ("f.csv", 'key;cents;note;\na;5;"";\nb;7;"x;""\n";\nc;9;;\n', ["", 'x;"\n', None]),
        (
            "f.json",
            '{"key":"a","cents":5,"note":""}\n{"note":"ü","key":"b","cents":7}\n{"key":"c","cents":9}',
            ["", "ü", "new"],
        ),
    ],
)
def test_a_row_is_resumed_with_only_the_values_that_were_to_be_set(fold, name, content, notes):
    fold.at(Wallet, "a").add(5)  # It is right already.
    bulk = planned(fold, name, content)
    for rest in (name.replace(".", ".rest."), name.replace(".", ".rest-2.")):
        bulk.client.ask_many = lambda pairs: [Rejected("busy") for _ in pairs]
        with pytest.raises(OperatorError, match=f"--from {rest}"):
            run(bulk)
        bulk = planned(fold, rest)
    fold.at(Wallet, "a").add(-5)

    run(planned(fold, rest))

    assert balances(fold)[:3] == [0, 7, 9]
    assert [fold.actor(Wallet, key).note for key in "abc"] == notes


def test_failed_rows_are_listed_if_no_file_can_be_written(fold, monkeypatch):
    monkeypatch.setattr(leftovers, "_directories", lambda _: [Path("missing")])
    bulk = planned(fold, "lost.csv", ROWS)
    for key in "abe":
        fold.at(Wallet, key).add(1)
    with pytest.raises(OperatorError, match=r"(?s)3 values could not.*copy lines 2-3, 6 of lost"):
        run(bulk)
