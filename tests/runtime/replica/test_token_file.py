"""A token file is read however an editor saved it, and no error reveals a secret."""

import base64
import os
import random

import pytest
from processes.replica import wait_until

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.tokens import Tokens
from leftfold.runtime.replica.durable_files import file_stamp
from leftfold.runtime.replica.token_file import Token, read_token_file, secret_for

TEXT = """first secret\r
# old-secret\r
#older-secret
  YWJj==  # since May

role=read  token=a=b#c name=board # a dashboard
"""


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_boms_comments_and_both_kinds_of_lines(tmp_path, encoding):
    (tmp_path / "tokens").write_bytes(TEXT.encode(encoding))

    assert read_token_file(tmp_path / "tokens") == (
        Token("first secret", "line-1", "operator"),
        Token("YWJj==", "line-4", "operator"),
        Token("a=b#c", "board", "read"),
    )


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("name=a token=SECRET2", "write name=NAME"),
        ("name=a rol=read token=SECRET2", "write name=NAME"),
        ("role = read SECRET2", "write name=NAME"),
        ("name=a role=SECRET2 token=read", "the role must be"),
        ("name=a/b role=read token=SECRET2", "a name has"),
        ("name=a role=read token=", "1 to 64 bytes"),
        ("SECRET2" * 10, "1 to 64 bytes"),
        ("name=a role=read token=SECRET1", "another role"),
    ],
)
def test_a_malformed_line_is_reported_without_quoting_it(tmp_path, line, reason):
    (tmp_path / "tokens").write_text(f"SECRET1\n{line}\n")
    with pytest.raises(OperatorError, match=f"line 2: .*{reason}") as refused:
        read_token_file(tmp_path / "tokens")

    assert "SECRET" not in str(refused.value).replace("token=SECRET.", "").partition("line 2")[2]


def test_a_replica_uses_the_least_privileged_token_that_suffices():
    tokens = [Token(role, role, role) for role in ("read", "operator", "gateway")]

    assert secret_for("gateway", tokens) == "gateway"
    assert secret_for("gateway", tokens[:2]) == "operator"
    assert secret_for("gateway", ()) == ""


@pytest.mark.parametrize(
    "line",
    [
        *("[tokens]", "[[tokens.read]]", "[ops] ; since May", "---", "======", "{", "```text"),
        *("// dashboards", "//dashboards", "; old", "-- ops --", "/* ops */", "<!-- ops -->"),
        *("== Ops ==", "tokens:", "Read only:", "<your token>", "name,role,token", "TOKENS"),
        *("Name=dash Role=read Token=7f3a9c41", "token: 7f3a9c41", '{"token":"7f3a9c41"}'),
        *("export LEFTFOLD_TOKEN=7f3a9c41", "// " + "a long comment " * 10),
        *("token=", "LEFTFOLD_TOKEN=", "${TOKEN}", "$LEFTFOLD_TOKEN", "{{token}}"),
        *("$(cat token)", "//TODO remove", ";FIXME: rotate", "-----BEGIN TOKENS-----"),
    ],
)
def test_a_line_that_is_no_token_grants_nothing_and_is_reported_by_number(tmp_path, line):
    path, warnings = tmp_path / "tokens", []
    path.write_text(f"name=dash role=read token=SECRET\n{line}\n")

    assert read_token_file(path, warnings.append) == (Token("SECRET", "dash", "read"),)
    (warning,) = warnings
    assert "line 2 does not look like a token" in warning
    assert "7f3a9c41" not in warning

    path.write_text(line)
    with pytest.raises(OperatorError, match="has no token"):
        read_token_file(path)


def test_generated_secrets_and_passphrases_stay_tokens(tmp_path):
    rng, path = random.Random(1), tmp_path / "tokens"
    encodings = (base64.b64encode, base64.urlsafe_b64encode, base64.b32encode, base64.b16encode)
    secrets = [encode(rng.randbytes(16)).decode() for encode in encodings for _ in range(10)]
    secrets += ["//8Kq3ZxT0vB1w==", "--Zk3_a9QpLm2Xw7", "secret", "token", "correct horse", "a:b"]
    secrets += ["$k3Vq9xZ", "$2b$12$Vq9xZk3", "c2VjcmV0dG9rZW4=", "Zk3QpLm2token="]
    path.write_text("\n".join(secrets))

    assert [token.secret for token in read_token_file(path, pytest.fail)] == secrets


def test_the_gateway_reports_such_a_line_when_it_starts(tmp_path):
    path, reports = tmp_path / "tokens", []
    path.write_text("[tokens]\nSECRET\n")

    assert Tokens((), (), path, reports.append).active == (Token("SECRET", "line-2"),)
    assert ["line 1" in report["warning"] for report in reports] == [True]


def test_a_change_is_noticed_although_the_file_keeps_its_size_and_time(tmp_path):
    def is_noticed(change):
        before = file_stamp(path)
        # The kernel's file times advance only every few milliseconds.
        return wait_until(lambda: change() or file_stamp(path) != before, "another stamp")

    def write():
        path.write_text("SECRET\n")
        os.utime(path, (1, 1))

    path = tmp_path / "tokens"
    write()

    assert is_noticed(write)
    assert is_noticed(lambda: path.chmod(0o640))
