"""Lets one test of the gateway run with TLS and without."""

import socket
import ssl
import tempfile
from functools import cache
from pathlib import Path

import pytest
from attrs import frozen
from services.certificates import Authority

from leftfold.runtime.gateway.tls import PeerContexts, client_context, peer_contexts

HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4")

plain_and_tls = pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])


@frozen
class Contexts:
    """Those of a replica whose certificate names all HOSTS."""

    clients: ssl.SSLContext
    peers: PeerContexts


@cache
def contexts() -> Contexts:
    with tempfile.TemporaryDirectory() as folder:
        files = Authority(Path(folder), "ours").issue("replica", *HOSTS)
        return Contexts(client_context(files), peer_contexts(files))


def for_clients(has_tls: bool) -> ssl.SSLContext | None:
    return contexts().clients if has_tls else None


def for_peers(has_tls: bool) -> PeerContexts | None:
    return contexts().peers if has_tls else None


def secured(connected: socket.socket, has_tls: bool) -> socket.socket:
    """Make the handshake of a client or of another replica, if there is TLS."""
    if not has_tls:
        return connected
    return contexts().peers.dial.wrap_socket(connected, server_hostname=HOSTS[0])
