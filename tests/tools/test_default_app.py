"""`schema` and `upgrade --check` take the app from leftfold.toml."""

import pytest
from processes.command import leftfold
from samples.written_log import LEDGER, written_deposits

pytestmark = pytest.mark.campaign


def test_the_schema_commands_default_to_the_configured_app(tmp_path):
    assert leftfold("schema", "check", cwd=tmp_path).returncode == 2
    (tmp_path / "leftfold.toml").write_text(f'[run]\napp = "{LEDGER}"')

    for command in ("freeze", "check", "show"):
        assert "App 'ledger'" in leftfold("schema", command, cwd=tmp_path).stdout
    named = leftfold("schema", "show", "leftfold.actors.tickets:app", cwd=tmp_path)
    assert "App 'tickets'" in named.stdout


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("--dir", "leftfold-data")])
def test_a_bare_check_takes_the_configured_app(tmp_path, options):
    written_deposits(tmp_path / "leftfold-data").close()
    assert leftfold("upgrade", "--check", *options, cwd=tmp_path).returncode == 2
    (tmp_path / "leftfold.toml").write_text(f'[run]\napp = "{LEDGER}"')

    result = leftfold("upgrade", "--check", *options, cwd=tmp_path)

    assert result.returncode == 0, result.stderr
