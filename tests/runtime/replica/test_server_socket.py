"""The host `::`, and how addresses of both families are written."""

import socket

import pytest

from leftfold.runtime.replica.host_address import address_text
from leftfold.runtime.replica.server_socket import bindable_host


def test_a_kernel_without_ipv6_listens_on_all_ipv4_addresses(monkeypatch):
    monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda: False)
    assert [bindable_host(host) for host in ("::", "::1")] == ["0.0.0.0", "::1"]


@pytest.mark.parametrize(
    ("host", "text"),
    [("::", "[::]:7"), ("::ffff:10.0.0.1", "10.0.0.1:7"), ("::ffff:1", "[::ffff:1]:7")],
)
def test_an_address_is_written_as_clients_take_it(host, text):
    assert address_text((host, 7)) == text
