"""A replica's tokens come from a file, the environment or the command line, and nobody else sees
them."""

import subprocess
import sys
from pathlib import Path

import pytest

from leftfold.runtime.client.credentials import TOKEN_VARIABLE
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.start_options import StartOptions
from leftfold.tools.replicas.replica_tokens import environment_without_token, read_tokens


@pytest.fixture(autouse=True)
def no_token(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(TOKEN_VARIABLE, raising=False)


def test_what_is_given_counts_then_the_environment_then_the_last_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "tokens"
    file.write_text("old\n\n new \n")
    before = StartOptions(token_file=str(file), had_tokens=True)

    assert read_tokens((), None) == ((), "")
    assert read_tokens((), file) == (("old", "new"), str(file))
    assert read_tokens((), None, before) == (("old", "new"), str(file))
    monkeypatch.setenv(TOKEN_VARIABLE, "of the environment")
    assert read_tokens((), None, before) == (("of the environment",), "")
    assert read_tokens(("given",), None, before) == (("given",), "")
    assert TOKEN_VARIABLE not in environment_without_token()


def test_missing_tokens_are_one_sentence(tmp_path: Path) -> None:
    (tmp_path / "empty").touch()
    for file, why in (("none", "No such file"), ("empty", "has no token")):
        with pytest.raises(OperatorError, match=why):
            read_tokens((), tmp_path / file)
    with pytest.raises(OperatorError, match="required a token from its clients"):
        read_tokens((), None, StartOptions(had_tokens=True))


def test_a_token_on_the_command_line_is_taken_out_of_the_list_of_processes() -> None:
    code = (
        "from leftfold.tools.replicas.replica_tokens import read_tokens; import pathlib; "
        "read_tokens(('geheim',), None); print(pathlib.Path('/proc/self/cmdline').read_bytes())"
    )
    command = [
        sys.executable,
        "-c",
        code.replace("geheim", "ge' 'heim"),
        "run",
        "--token",
        "geheim",
    ]
    for words in (command, [*command[:-2], "--token=geheim", "--port", "7"]):
        shown = subprocess.run(words, capture_output=True, text=True, check=True).stdout
        assert "geheim" not in shown and "--token" in shown and "run" in shown
