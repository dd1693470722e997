"""Only an address that a trusted proxy has added counts."""

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.web.http.proxies import TrustedProxies

PROXIES = TrustedProxies(["127.0.0.1", "10.0.0.0/24", "fd00::/64"])


@pytest.mark.parametrize(
    ("headers", "client"),
    [
        (["192.0.2.1"], "192.0.2.1"),
        (["192.0.2.66, 192.0.2.1"], "192.0.2.1"),
        (["192.0.2.66", "192.0.2.1"], "192.0.2.1"),
        (["192.0.2.66, 10.0.0.5, 192.0.2.1, 10.0.0.7,fd00::1"], "192.0.2.1"),
        (["192.0.2.1:4711"], "192.0.2.1"),
        (["::ffff:192.0.2.1"], "192.0.2.1"),
        (["[2001:DB8:0::1]:4711"], "2001:db8::1"),
        (["10.0.0.7"], "10.0.0.7"),
        (["192.0.2.66, unknown"], "127.0.0.1"),
        (["192.0.2.66,"], "127.0.0.1"),
        ([], "127.0.0.1"),
    ],
)
def test_the_client_is_the_last_address_that_is_no_trusted_proxy(headers, client):
    assert PROXIES.client_of("127.0.0.1", headers) == client


def test_only_the_named_peers_are_trusted():
    assert all(map(PROXIES.includes, ["10.0.0.9", "::ffff:127.0.0.1"]))
    assert not any(map(PROXIES.includes, ["10.0.1.9", "::1", ""]))
    assert not TrustedProxies().includes("127.0.0.1")


@pytest.mark.parametrize("text", ["nginx", "*", "", "0.0.0.0/0", "::/0"])
def test_a_name_or_the_whole_internet_is_refused(text):
    with pytest.raises(OperatorError, match="--trusted-proxy"):
        TrustedProxies([text])
