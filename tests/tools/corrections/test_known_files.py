"""`leftfold set --from` applies each row at most once, and saves those that it skips."""

from pathlib import Path

import pytest
from operating import FoldedOperator, plan_rows, row_file

from leftfold import Actor, App, Folded, command
from leftfold.actors.system_messages.operator_requests import Attribution
from leftfold.runtime.errors import OperatorError
from leftfold.tools.commands.set import _set_rows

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


def planned(fold, name="lost.csv", content=ROWS, **options):
    return plan_rows(fold, "Wallet", row_file(Path(name), content), **options)


def run(bulk):
    try:
        why = Attribution("set Wallet", "ann@desk", "ticket 4711")
        _set_rows(bulk, why, yes=True, dry_run=False, json=False)
    finally:
        bulk.close()


def balances(fold):
    return [fold.actor(Wallet, key).cents for key in KEYS]


def test_a_run_whose_replies_were_lost_is_resumed_without_refilling_a_balance(fold):
    def interrupted(pairs):
        FoldedOperator(fold).ask_many(pairs)
        raise KeyboardInterrupt

    bulk = planned(fold)
    bulk.client.ask_many = interrupted
    with pytest.raises(OperatorError, match="run the same command again"):
        run(bulk)
    fold.at(Wallet, "a").add(-500)

    run(planned(fold))

    assert balances(fold) == [0, 500, 500, 500, 500, 500]
    fold.check_replay()


def test_a_finished_file_and_its_copy_are_repeated_only_on_request(fold, capsys):
    fold.at(Wallet, "f").add(500)  # It is right already.
    run(planned(fold))
    for key in "af":
        fold.at(Wallet, key).add(-500)

    run(planned(fold))
    assert "To apply it again, pass --as-new" in capsys.readouterr().out
    with pytest.raises(OperatorError, match=r"--resume.*--as-new"):
        planned(fold, "copy.csv", ROWS.replace(",", ";"))
    with pytest.raises(OperatorError, match="has changed"):
        planned(fold, content=ROWS.replace("c,500", "c,600"))
    run(planned(fold, "copy.csv", resumes=True))
    assert balances(fold) == [0, 500, 500, 500, 500, 0]

    run(planned(fold, is_new=True))
    assert balances(fold) == [500] * 6


def test_two_runs_at_once_do_not_both_apply_a_file(fold):
    first, second = planned(fold), planned(fold)
    run(first)
    fold.at(Wallet, "a").add(-500)
    with pytest.raises(OperatorError, match="Another run"):
        run(second)

    assert balances(fold)[0] == 0


@pytest.mark.parametrize(
    ("name", "content", "saved"),
    [
        ("f.csv", 'key;cents;note\na;5;""\nb;7;"x;"\nc;9;\n', "f.skipped.csv"),
        (
            "f.json",
            '[{"key":"a","cents":5,"note":""},{"key":"b","cents":7,"note":"x;"},{"key":"c","cents":9}]',
            "f.skipped.jsonl",
        ),
    ],
)
def test_skipped_and_failed_values_are_saved_and_fail_the_run(fold, name, content, saved):
    fold.at(Wallet, "a").add(1)
    bulk = planned(fold, name, content)
    fold.at(Wallet, "b").add(1)
    with pytest.raises(OperatorError, match=f"Skipped: 2 rows, saved in {saved}"):
        run(bulk)
    with pytest.raises(OperatorError, match="Earlier runs have skipped 2 rows"):
        run(planned(fold, name, content))
    assert Path(saved).stat().st_mode & 0o777 == 0o600

    run(planned(fold, saved, Path(saved).read_bytes(), overwrites=True))

    assert balances(fold)[:3] == [5, 7, 9]
    assert [fold.actor(Wallet, key).note for key in "ab"] == ["", "x;"]
