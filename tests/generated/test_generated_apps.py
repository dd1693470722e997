"""Generated apps and histories, on which every reader must agree with the model."""

import shutil

import pytest
from campaign_length import SHORT
from generated_apps.pasted import generate

needs_programs = pytest.mark.skipif(
    not all(map(shutil.which, ("node", "tsc"))), reason="needs Node.js and TypeScript's compiler"
)


def check(seeds, mode, *options):
    findings = generate("--seeds", seeds, "--mode", mode, "--jobs", 2, *options)
    assert not findings, "\n".join(
        f"{finding['signature']}: {finding['detail']}\n"
        f"Shrink it with: --mode {mode} --seeds {finding['seeds'][0]} --shrink"
        for finding in findings
    )


def test_a_few_apps_in_process():
    check("0-5", "in-process", "--without", "TypeScript")


@pytest.mark.campaign
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("mode", ["releases", "strict"])
def test_histories_of_releases(mode):
    check("0-4" if SHORT else "0-299", mode)


@pytest.mark.campaign
@pytest.mark.timeout(900)
def test_a_prepared_conversion_equals_a_direct_one():
    check("0-2" if SHORT else "0-199", "conversions")


@needs_programs
@pytest.mark.campaign
@pytest.mark.timeout(3_600)
def test_many_apps():
    check("6-12" if SHORT else "0-999", "in-process")


@needs_programs
@pytest.mark.long
@pytest.mark.timeout(4 * 3_600)
@pytest.mark.parametrize(("mode", "seeds"), [("in-process", "1000-10999"), ("replicas", "0-549")])
def test_very_many_apps(mode, seeds):
    check(seeds, mode)
