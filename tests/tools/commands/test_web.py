"""`leftfold web` refuses bad options before it serves, each with a one-line error."""

import socket
from pathlib import Path

import pytest
from paths import APPS

from leftfold.tools.cli import call

EXCHANGE = "leftfold.actors.exchange:app"


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["counting:app"], "App 'counting' exposes nothing to browsers: list its commands"),
        ([EXCHANGE, "--host", "0.0.0.0"], "give --tls-certificate and --tls-key, stay on"),
        ([EXCHANGE, "--tls-key", "a.key"], "TLS needs two files"),
        (
            [EXCHANGE, "--tls-key", "a.key", "--tls-certificate", "a.pem"],
            "are not a certificate with",
        ),
        ([EXCHANGE, "--origin", "play.example"], "write scheme, host and port"),
        ([EXCHANGE, "--static", "nowhere"], "There is no directory nowhere"),
        ([EXCHANGE, "--connect", "here"], "'here' is not a valid address: write host:port"),
        ([EXCHANGE, "--caller", "guestbook:nobody"], "is not a function: write module:function"),
        ([EXCHANGE, "--caller", "nowhere:who"], "There is no module nowhere"),
        ([EXCHANGE, "--private-openapi"], "needs a login"),
    ],
)
def test_a_bad_option_is_a_one_line_error(
    options: list[str],
    expected: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(APPS)

    assert call(["web", *options, "--port", "0"]) == 1
    error = capsys.readouterr().err.removeprefix("leftfold: Using 127.0.0.1:7700.\n")
    assert expected in error
    assert error.count("\n") == 1


def test_a_port_in_use_is_an_error(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        assert call(["web", EXCHANGE, "--port", str(port)]) == 1
    assert f"Cannot listen on 127.0.0.1:{port}" in capsys.readouterr().err
