"""Idle connections give way before they use up the web server's file descriptors."""

import http.client
import resource
import socket
import ssl
from contextlib import ExitStack, closing

import pytest
from processes.replica import DEADLINE_S, replica
from processes.web_server import EXCHANGE, PlainBrowser, web_server
from services.certificates import Authority
from websockets.sync.client import connect

FILES_MAX = 400
FIRST_BYTES = b"", b"GET /hea", b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"


def read_script(client):
    """The web server needs a descriptor for the file too."""
    client.request("GET", "/leftfold.js")
    response = client.getresponse()
    assert response.read() and response.status == 200


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("has_tls", [False, True])
def test_the_longest_idle_connections_give_way(tmp_path, has_tls):
    options, tls = (), None
    if has_tls:
        issued = Authority(tmp_path, "authority").issue("web", "127.0.0.1")
        options = "--tls-certificate", str(issued.certificate), "--tls-key", str(issued.key)
        tls = ssl.create_default_context(cafile=issued.authority)
    with (
        replica(tmp_path / "exchange", EXCHANGE) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", *options) as server,
        connect(server.socket_url, ssl=tls) as page,
        ExitStack() as cleanup,
    ):

        def new_socket():
            address = "127.0.0.1", server.port
            return cleanup.enter_context(socket.create_connection(address, DEADLINE_S))

        def new_client():
            client = http.client.HTTPConnection("127.0.0.1", server.port)
            client.sock = new_socket()
            if tls:
                client.sock = tls.wrap_socket(client.sock, server_hostname="127.0.0.1")
            return cleanup.enter_context(closing(client))

        resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE, (FILES_MAX, FILES_MAX))
        assert PlainBrowser(page).hello()["type"] == "welcome"
        regular, idle = new_client(), []
        for number in range(FILES_MAX + 50):
            idle.append(new_socket())
            if not has_tls:  # Otherwise it stays within its handshake.
                idle[-1].sendall(FIRST_BYTES[number % len(FIRST_BYTES)])
            if number % 10 == 0:
                read_script(regular)

        read_script(new_client())
        assert page.ping().wait(DEADLINE_S)
        for oldest in idle[: len(FIRST_BYTES)]:
            while oldest.recv(4096):  # This times out unless the web server has closed it.
                pass
