"""Smoke test for the benchmark of the Python clients."""

from pathlib import Path

import pytest

from leftfold.tools.benchmarks import bank


@pytest.mark.long
@pytest.mark.parametrize("plain", [False, True])
def test_it_runs_every_load(
    plain: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    report = bank.run(
        accounts=50,
        seconds=0.01,
        runs=1,
        directory=tmp_path,
        both_styles=plain,
        message_classes=not plain,
    )
    bank.show(report)

    assert report["loads"].keys() == bank.LOADS.keys()
    for load in "order 1000", "owner 1", "owner 64", "owner 1000":
        row = report["loads"].pop(load)
        assert (row["this"][0] is not None) == plain == ("other" in row)
    assert all(runs[0]["per_s"] > 0 for row in report["loads"].values() for runs in row.values())
    assert report["loads"]["transfer 1000"]["this"][0]["calls"] >= 1000
    assert report["loads"]["events asyncio"]["this"][0]["calls"] == 500
    assert "ask_many" in capsys.readouterr().out
    assert list(tmp_path.iterdir()) == []


def test_a_directory_without_a_release_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match="unpack a wheel there"):
        bank.main(["--baseline", str(tmp_path)])
