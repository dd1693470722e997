"""Generated apps and histories, on which every reader must agree with the model."""

import shutil

import pytest
from campaign_length import SHORT, as_option, fresh_seeds, rounds
from generated_apps.pasted import generate

needs_programs = pytest.mark.skipif(
    not all(map(shutil.which, ("node", "tsc"))), reason="needs Node.js and TypeScript's compiler"
)
needs_postgresql = pytest.mark.skipif(not shutil.which("psql"), reason="needs PostgreSQL")


def check(seeds, mode, *options, jobs=2):
    findings = generate("--seeds", seeds, "--mode", mode, "--jobs", jobs, *options)
    assert not findings, "\n".join(
        f"{finding['signature']}: {finding['detail']}\n"
        f"Shrink it with: --mode {mode} --seeds {finding['seeds'][0]} --shrink"
        for finding in findings
    )


@pytest.mark.campaign
def test_a_few_apps_in_process():
    check("0-5", "in-process", "--without", "TypeScript|mirror")


@pytest.mark.long
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("mode", [pytest.param("releases", marks=needs_postgresql), "strict"])
def test_histories_of_releases(mode):
    check("0-4" if SHORT else "0-299", mode)


@pytest.mark.long
@pytest.mark.parametrize("seed", ["378259530", "303438386"])
def test_a_history_that_undoes_the_rollback_to_a_hook_while_a_timer_is_pending(seed):
    check(seed, "strict", jobs=1)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_prepared_conversion_equals_a_direct_one():
    check("0-2" if SHORT else "0-199", "conversions")


@needs_programs
@needs_postgresql
@pytest.mark.long
@pytest.mark.timeout(3_600)
def test_many_apps():
    check("6-12" if SHORT else "0-999", "in-process")


@needs_programs
@needs_postgresql
@pytest.mark.long
@pytest.mark.timeout(16 * 3_600)
@pytest.mark.parametrize(
    ("mode", "few", "whole"), [("in-process", 15, 10_000), ("replicas", 2, 550)]
)
def test_fresh_apps(mode, few, whole):
    check(as_option(fresh_seeds(few if SHORT else whole)), mode, jobs=1)


@pytest.mark.long
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("part", range(6))
def test_fresh_histories_of_a_strict_app(part):
    """The parts let several workers share them."""
    check(as_option(fresh_seeds(rounds(500))), "strict", jobs=1)
