"""The tests of raft/ notice every broken rule: simulated_raft/mutants.py breaks one at a time, and these
tests check its results."""

import random
import subprocess
import sys
from pathlib import Path

import pytest
from campaign_length import SHORT
from paths import SUPPORT
from simulated_raft.mutants import MUTANTS, RAFT, Mutant, histories, mutate, quick_tests


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.what)
def test_every_mutation_matches_the_source_once(mutant: Mutant) -> None:
    source = (RAFT / mutant.file).read_text()

    assert source.count(mutant.old) == 1
    assert mutant.old != mutant.new
    compile(source.replace(mutant.old, mutant.new), mutant.file, "exec")


def test_there_are_at_least_twenty_different_mutants() -> None:
    assert len({(mutant.file, mutant.old, mutant.new) for mutant in MUTANTS}) == len(MUTANTS) >= 20


@pytest.mark.long
def test_a_package_that_fails_to_import_counts_as_caught(tmp_path: Path) -> None:
    (tmp_path / "leftfold" / "raft").mkdir(parents=True)
    (tmp_path / "leftfold" / "raft" / "__init__.py").write_text("raise ImportError\n")

    assert quick_tests(tmp_path)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_each_part_of_the_rule_for_emptied_disks_is_needed(tmp_path: Path) -> None:
    """Without any one part, one of the first random episodes loses an acknowledged entry."""
    parts = [mutant for mutant in MUTANTS if mutant.in_episodes]
    assert len(parts) >= 8
    for at, mutant in enumerate(parts):
        mutate(mutant, tmp_path / str(at))
        assert histories(tmp_path / str(at), 300, "--episodes"), mutant.what


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_every_mutant_is_caught() -> None:
    command = [sys.executable, "-m", "simulated_raft.mutants", "--seeds", "100"]
    if SHORT:
        command += ["--only", random.choice(MUTANTS).what]
    run = subprocess.run(command, cwd=SUPPORT, capture_output=True, text=True, check=False)

    print(run.stdout)
    assert run.returncode == 0, run.stdout + run.stderr
