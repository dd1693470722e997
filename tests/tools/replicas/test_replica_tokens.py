"""A replica's tokens come from a file or the environment, and stay private."""

from pathlib import Path

import pytest

from leftfold.runtime.client.transport.credentials import TOKEN_VARIABLE
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.start_options import StartOptions
from leftfold.tools.replicas.replica_tokens import environment_without_token, find_tokens


def read_tokens(*arguments) -> tuple[tuple[str, ...], str]:
    plain, from_file, name = find_tokens(*arguments, is_reloaded=False)
    return (*plain, *(token.secret for token in from_file)), name


@pytest.fixture(autouse=True)
def no_token(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(TOKEN_VARIABLE, raising=False)


def test_options_override_the_environment_which_overrides_the_last_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "tokens"
    file.write_text("old\n\n new \n")
    before = StartOptions(token_file=str(file), had_tokens=True)

    assert read_tokens(None) == ((), "")
    assert read_tokens(file) == (("old", "new"), str(file))
    assert read_tokens(None, before) == (("old", "new"), str(file))
    monkeypatch.setenv(TOKEN_VARIABLE, "of the environment")
    assert read_tokens(None, before) == (("of the environment",), "")
    assert read_tokens(file, before) == (("old", "new"), str(file))
    assert TOKEN_VARIABLE not in environment_without_token()


def test_missing_tokens_are_an_error(tmp_path: Path) -> None:
    (tmp_path / "empty").touch()
    for file, reason in (("none", "No such file"), ("empty", "has no token")):
        with pytest.raises(OperatorError, match=reason):
            read_tokens(tmp_path / file)
    with pytest.raises(OperatorError, match="required a token from its clients"):
        read_tokens(None, StartOptions(had_tokens=True))
