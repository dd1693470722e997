"""An event or a timer that does not suit its class is shown as the handler wrote it."""

import pytest
from processes.command import NO_BYTECODE, leftfold
from samples.upgraded_shop import NAME, write_sources
from samples.wrong_values import SOURCE, write_wrong_values

pytestmark = pytest.mark.campaign


@pytest.mark.long
def test_the_build_that_fixes_them_can_be_checked(tmp_path):
    directory = write_wrong_values(tmp_path)
    fixed = write_sources(tmp_path / "fixed", SOURCE.replace("3 / 2", "3 // 2"))
    result = leftfold(
        "upgrade", "--check", NAME, "--dir", directory, cwd=fixed, variables=NO_BYTECODE
    )

    assert "was OK; timer Meter.ring(value=1.5) after 60 s" in result.stdout
    assert "was event Read(value=1.5); OK, would be event Read(value=1)" in result.stdout


@pytest.mark.long
def test_sql_lists_the_event(tmp_path):
    directory = write_wrong_values(tmp_path)
    result = leftfold("sql", "--dir", directory, "select fields from events", cwd=tmp_path / "code")

    assert '{"value":1.5}' in result.stdout, result.stderr
