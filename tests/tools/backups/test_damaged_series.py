"""A restore from a series in which a backup is damaged."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from attrs import evolve
from samples.written_log import LAST, restored_to, written_deposits

from leftfold.tools.backups.series import StoredBackup, choose, substitutes_for
from leftfold.tools.cli import call
from leftfold.tools.history.log_reader import open_history

MONDAY = datetime(2024, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)


def test_a_substitute_holds_the_same_point():
    def stored(begins, taken, last):
        return StoredBackup(MONDAY + taken * HOUR, MONDAY + begins * HOUR, last, "ab" * 16, 1)

    series = [stored(0, 1, 10), stored(0, 2, 20), stored(2, 3, 30), stored(2, 4, 30)]

    for moment, expected in [
        (None, [2]),
        (5, [1]),
        (15, []),
        (MONDAY + 0.5 * HOUR, [0]),
        (MONDAY + 1.5 * HOUR, []),
        (MONDAY + 9 * HOUR, [2]),
    ]:
        substitutes = substitutes_for(choose(series, moment), series, moment)
        assert substitutes == [series[at] for at in expected]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("has_more", [False, True])
def test_a_restore_gets_past_a_damaged_backup(has_more, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    written_deposits(tmp_path / "data").close()
    good = StoredBackup(
        MONDAY, MONDAY, LAST, open_history(tmp_path / "data").identity.cluster_id.hex(), 1
    )
    bad = evolve(good, taken=MONDAY + HOUR, last=LAST + has_more)
    series = tmp_path / "series"
    series.mkdir()
    assert call(["backup", "data", str(series / good.name)]) == 0
    (series / bad.name).write_bytes((series / good.name).read_bytes()[:1000])
    capsys.readouterr()

    if has_more:
        assert call(["restore", "series", "restored"]) == 1
        assert f"restore it with --to {LAST}." in capsys.readouterr().err
        assert not list(tmp_path.glob("*restored*"))
    options = ["--to", str(LAST)] if has_more else []
    assert call(["restore", "series", "restored", "--json", *options]) == 0

    output = capsys.readouterr()
    assert json.loads(output.out)["index"] == restored_to(tmp_path / "restored") == LAST
    assert bad.name in (output.out if has_more else output.err)


def test_the_advice_never_goes_beyond_the_time_asked_for(tmp_path, capsys):
    for hour in range(1, 6):
        (tmp_path / StoredBackup(MONDAY + hour * HOUR, MONDAY, hour, "ab" * 16, 1).name).touch()

    for hours, advice in [(0.5, "Use another backup.\n"), (1.5, "--to 1.\n")]:
        to = (MONDAY + hours * HOUR).isoformat()
        assert call(["restore", str(tmp_path), str(tmp_path / "restored"), "--to", to]) == 1
        assert capsys.readouterr().err.endswith(advice)
