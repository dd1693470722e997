"""`leftfold restore --to` reaches its point, in a later log if need be, or restores nothing."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from attrs import evolve
from samples.written_log import LAST, START_NS, restored_to, written_deposits

from leftfold.actors import ledger
from leftfold.tools.backups.manifest import NAME, read_manifest
from leftfold.tools.cli import call


def time_of(index):
    return str(datetime.fromtimestamp(START_NS / 1e9, UTC) + timedelta(seconds=index + 0.5))


@pytest.fixture
def restore(tmp_path, monkeypatch, capsys):
    """The backup was taken at entry LAST, and `data` has three more."""
    monkeypatch.chdir(tmp_path)
    log = written_deposits(tmp_path / "data")
    assert call(["backup", "data", "backup"]) == 0
    manifest = read_manifest(tmp_path / "backup", "backup")
    taken = evolve(manifest, created_ns=START_NS + (LAST + 1) * 10**9 - 1_000_000)
    (tmp_path / "backup" / NAME).write_bytes(taken.to_json())
    for _ in range(3):
        log.commands(log.command("main", ledger.Deposit("alice", 1)))
    log.close()

    def run(to, *options):
        capsys.readouterr()
        code = call(["restore", "backup", "restored", "--json", "--to", str(to), *options])
        return code, capsys.readouterr()

    return run


@pytest.mark.later_cases_long
@pytest.mark.parametrize("to", [LAST + 2, time_of(LAST + 2)])
def test_it_continues_in_the_later_log(restore, tmp_path, to):
    code, output = restore(to, "--later", "data")

    assert code == 0
    assert restored_to(tmp_path / "restored") == LAST + 2
    assert json.loads(output.out)["forgotten"]["commands"] == 1


@pytest.mark.parametrize(
    ("to", "options", "latest"),
    [
        (time_of(LAST + 2), (), LAST),
        (LAST + 2, (), LAST),
        (time_of(LAST + 9), ("--later", "data"), LAST + 3),
    ],
)
def test_it_fails_short_of_the_point_and_names_the_latest(restore, tmp_path, to, options, latest):
    code, output = restore(to, *options)

    assert code == 1 and f"restore it with --to {latest}." in output.err
    assert not (tmp_path / "restored").exists()
    assert restore(latest, *options)[0] == 0


@pytest.mark.long
def test_it_continues_in_a_later_series(restore, tmp_path):
    assert call(["backup", "data", "series", "--keep", "all"]) == 0

    code, output = restore(LAST + 4, "--later", "series")
    assert code == 1 and f"restore it with --to {LAST + 3}." in output.err
    assert restore(LAST + 2, "--later", "series")[0] == 0
    assert restored_to(tmp_path / "restored") == LAST + 2


@pytest.mark.long
def test_a_list_of_what_is_forgotten_fails_if_it_has_gaps(restore, tmp_path):
    assert call(["backup", "data", "series", "--keep", "all"]) == 0
    preview = ["restore", "backup", "--later", "series"]
    assert call(preview) == 0
    next((tmp_path / "series").glob("*_entry_*")).write_bytes(b"damaged")

    assert call(preview) == 1
    code, output = restore(LAST - 1, "--later", "series", "--forgotten", "list.jsonl")
    assert code == 1 and json.loads(output.out)["forgotten"]["gaps"] == [[LAST + 1, LAST + 3]]
    assert restored_to(tmp_path / "restored") == LAST - 1


def test_a_time_between_the_last_entry_and_the_backup_is_covered(restore, tmp_path):
    assert restore(time_of(LAST))[0] == 0
    assert restored_to(tmp_path / "restored") == LAST
