"""Only the server's own pages and the configured origins may connect."""

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.web.access.origins import may_connect, normal_origin, proxy_advice

PLAY = "https://play.example"


@pytest.mark.parametrize(
    ("origin", "host", "accepted"),
    [
        (None, "127.0.0.1:8080", True),
        ("http://127.0.0.1:8080", "127.0.0.1:8080", True),
        ("http://localhost:8080", "localhost:8080", True),
        ("http://[::1]:8080", "[::1]:8080", True),
        (PLAY, "10.0.0.1", True),
        ("http://127.0.0.1:9999", "127.0.0.1:8080", False),
        ("http://other.example", "127.0.0.1:8080", False),
        ("https://play.example.other", "10.0.0.1", False),
        ("null", "127.0.0.1:8080", False),
        ("http://localhost:8080", None, False),
    ],
)
def test_pages_connect_to_the_server_they_came_from_and_from_named_origins(
    origin: str | None, host: str | None, accepted: bool
) -> None:
    assert may_connect(origin, host, {PLAY}) is accepted


def test_dns_rebinding_is_refused() -> None:
    assert not may_connect("http://trap.example:8080", "trap.example:8080", {PLAY})


def test_origins_are_normalized_as_browsers_send_them() -> None:
    assert normal_origin("https://Play.Example:443/") == PLAY
    assert normal_origin("http://10.0.0.1:8080") == "http://10.0.0.1:8080"


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "text",
    ["play.example", "*", "", "https://play.example/game", "ws://play.example", "http://a:b"],
)
def test_an_invalid_origin_is_refused(text: str) -> None:
    with pytest.raises(OperatorError, match="is not a valid origin: write scheme, host and port"):
        normal_origin(text)


def test_the_host_header_is_named_only_where_it_would_help() -> None:
    assert "Host header" in proxy_advice("http://localhost:81", "127.0.0.1:8080")
    assert proxy_advice("https://play.example", "127.0.0.1:8080") == ""
    assert proxy_advice("null", "127.0.0.1:8080") == ""
