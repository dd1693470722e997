"""A webhook takes the same route and has the same outcome, with aiohttp and with httpx alone.

Every receiver and every proxy is a mock on loopback.
"""

import asyncio
import base64
import contextlib
import gzip
import os
import random
import select
import socket
import ssl
import struct
import sys

import aiohttp
import httpcore
import httpx
import pytest
from campaign_length import in_campaign, in_long, rounds

from leftfold import PermanentError, RetryAfter
from leftfold.actors.webhook import Response, Webhook
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.worker import fast_http, webhook
from leftfold.runtime.worker.destinations import PrivateAddressError
from leftfold.runtime.worker.webhook_secrets import Secrets
from leftfold.tools.commands.certificates import certificates as write_certificates

ALLOWED = ("127.0.0.1",)
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
REFUSED = b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n"


@pytest.fixture(params=["aiohttp", "httpx"], autouse=True)
def library(request, monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    if request.param == "httpx":
        monkeypatch.setattr(webhook, "AIOHTTP_MIN", (99, 0))
    return request.param


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    folder = tmp_path_factory.mktemp("webhooks") / "certificates"
    write_certificates(folder, name=("127.0.0.1",))
    return folder


@pytest.fixture(autouse=True)
def tls(certificates, monkeypatch):
    """The context of a server that the client trusts."""
    monkeypatch.setenv("SSL_CERT_FILE", str(certificates / "ca.pem"))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificates / "127.0.0.1.pem", certificates / "127.0.0.1.key")
    return context


class Mock:
    """A server that gives one answer to each request. With `tunnels`, it then becomes the receiver."""

    def __init__(self, answer=OK, *, tls=None, closes=True, tunnels=None):
        self.answer, self.tls, self.closes, self.tunnels = answer, tls, closes, tunnels
        self.requests, self.connections = [], 0

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=self.tls)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self._server.close()

    async def _serve(self, reader, writer):
        self.connections += 1
        with contextlib.suppress(OSError, EOFError), contextlib.closing(writer):
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                headers = httpx.Headers([line.partition(": ")[::2] for line in lines])
                body = await reader.readexactly(int(headers.get("content-length", 0)))
                self.requests.append((first, dict(headers), body))
                if self.tunnels and first.startswith("CONNECT"):
                    writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
                    await writer.start_tls(self.tunnels)
                    continue
                await self._write(writer)
                if self.closes:
                    return

    async def _write(self, writer):
        """An answer that is a list arrives in those parts."""
        for part in self.answer if isinstance(self.answer, list) else [self.answer]:
            writer.write(part)
            for _ in range(10):  # The client shares the event loop.
                await asyncio.sleep(0)


async def send(*effects, allowed=ALLOWED):
    """The response to the last of these, or its error."""
    async with webhook.new_client(allowed) as client, asyncio.timeout(20):
        for effect in effects:
            try:
                outcome = await webhook.WebhookSender(client, Secrets()).send(effect, "key")
            except (httpx.TransportError, PermanentError, PrivateAddressError, RetryAfter) as error:
                outcome = error
        return outcome


def exchange(mock, url="http://{}/", times=1, **fields):
    async def main():
        async with mock:
            return await send(*[Webhook(url.format(mock.address), **fields)] * times)

    return asyncio.run(main())


def basic(credentials):
    return f"Basic {base64.b64encode(credentials.encode()).decode()}"


def test_the_request_has_exactly_these_parts(library, tmp_path, monkeypatch):
    (tmp_path / ".netrc").write_text("machine 127.0.0.1 login eve password other")
    monkeypatch.setenv("NETRC", str(tmp_path / ".netrc"))
    mock = Mock(OK.replace(b"OK", b"OK\r\nSet-Cookie: a=b"), closes=False)
    url = "http://ann:p%40ss@{}/a%2Fb/ä?x=%41+1#part"

    assert exchange(mock, url, 2, body='{"ä": 1}', headers={"X-Key": "a b"}) == Response(200, b"ok")
    headers = {
        "host": mock.address,
        "content-type": "application/json",
        "accept-encoding": "identity",
        "user-agent": webhook.USER_AGENT,
        "x-key": "a b",
        "idempotency-key": "key",
        "content-length": "9",
        "authorization": basic("ann:p@ss"),
    }
    request = "POST /a%2Fb/%C3%A4?x=%41+1 HTTP/1.1", headers, '{"ä": 1}'.encode()
    assert mock.requests == [request] * 2 and mock.connections == 1
    assert isinstance(webhook.new_client(), fast_http.FastClient) == (library == "aiohttp")
    exchange(mock := Mock())
    assert "authorization" not in mock.requests[0][1]


PACKED = gzip.compress(b"text")


@pytest.mark.parametrize(
    ("answer", "closes", "result"),
    [
        (b"200 OK\r\nContent-Length: 99\r\n\r\npart", True, Response(200, b"part")),
        (b"200 OK\r\nContent-Length: 99\r\n\r\npart", False, Response(200, b"part")),
        (b"200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n", True, Response(200, b"ab")),
        (b"200 OK\r\n\r\n" + bytes(99_999), False, Response(200, bytes(32 << 10))),
        (b"200 OK\r\nContent-Encoding: gzip\r\n\r\n" + PACKED, True, Response(200, PACKED)),
        (b"200 OK\r\nX-Long: %s\r\n\r\n" % (b"x" * 20_000), True, Response(200)),
        (b"307 Moved\r\nLocation: /other\r\n\r\n", True, Response(307)),
        (b"307 Moved\r\nLocation: http://:x:\r\n\r\n", True, Response(307)),
    ],
    ids=["cut", "stalled", "chunks", "large", "packed", "header", "redirect", "wrong redirect"],
)
def test_a_status_is_the_result_whatever_follows_it(answer, closes, result, monkeypatch):
    if not closes and result.body == b"part":
        monkeypatch.setattr(webhook, "BODY_END_S", 0)
    mock = Mock(b"HTTP/1.1 " + answer, closes=closes)

    assert exchange(mock) == result and len(mock.requests) == 1


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize(
    ("answer", "result"),
    [
        (b"204 No Content\r\nContent-Length: 2\r\n\r\nok", Response(204)),
        (b"200 OK\r\nContent-Length: 2\r\n\r\nokay", Response(200, b"ok")),
        (b"200 OK\r\nContent-Length: 2\r\n\r\nok\n", Response(200, b"ok")),
        (b"200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok", Response(200, b"ok")),
        (b"200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nok", Response(200, b"ok")),
        (
            b"200 OK\r\nContent-Length: 9\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
            Response(200, b"ok"),
        ),
    ],
    ids=["204", "short", "newline", "twice", "two lengths", "length and chunks"],
)
def test_a_wrongly_framed_body_harms_neither_its_webhook_nor_the_next(answer, result, scheme, tls):
    for times in 1, 2:
        mock = Mock(b"HTTP/1.1 " + answer, closes=False, tls=tls if scheme == "https" else None)

        assert exchange(mock, scheme + "://{}/", times) == result and len(mock.requests) == times


def test_a_head_that_stalls_after_its_status_ends_within_the_lease(monkeypatch):
    async def main():
        async with mock, webhook.new_client(ALLOWED) as client:
            sender = webhook.WebhookSender(client, Secrets())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(2 * webhook.BODY_END_S + 1):
                    return await sender.send(Webhook(f"http://{mock.address}/"), "key")

    mock, outcome, end_s = Mock(b"HTTP/1.1 201 Created\r\nX-Cut: a", closes=False), None, 0.1
    while outcome is None and end_s < 10:  # On a busy machine, the status may take longer.
        monkeypatch.setattr(webhook, "BODY_END_S", end_s)
        outcome, end_s = asyncio.run(main()), 4 * end_s

    assert outcome == Response(201)


BEFORE_STATUS = [b""] * 6 + [b"\r\n", b'"surplus"}', b"HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n"]
STATUS_LINES = [b"HTTP/1.1 %d OK"] * 4 + [
    *(b"HTTP/1.0 %d OK", b"HTTP/1.1 %d", b"HTTP/1.1  %d  OK", b"http/1.1 %d ok", b"HTTP/2 %d"),
    b"HTTP/1.1 %d \xe4\x00",
]
HEADERS = [
    *(
        b"Content-Length: %s" % text
        for text in (b"0", b"2", b"4", b"99", b"-1", b"4, 4", b"", b"x")
    ),
    *(b"Transfer-Encoding: %s" % text for text in (b"chunked", b"gzip, chunked", b"identity")),
    *(b"Connection: close", b"Connection: upgrade", b"Upgrade: h2c", b"Content-Encoding: br"),
    *(b"No colon", b"Space : a", b" folded", b": a", b"X: \x00", b"X: a\rb", b"\xe4: \xff"),
    *(b"Set-Cookie: =;\xff;expires=x", b"Location: //[", b"Content-Type: a; charset=\xff"),
    b"Content-Length: " + b"9" * 30,
    b"X-Long: " + b"x" * 200_000,
    b"\r\n".join([b"X-Many: a"] * 300),
]
BODIES = [b"", b"body", b"4\r\nbody\r\n0\r\n\r\n", b"4\r\nbody\r\nzz\r\n", b"-4\r\nbody", OK]


def sloppy_response(rng, status):
    """The parts in which it arrives."""
    newline = rng.choice([b"\r\n"] * 4 + [b"\n"])
    start = rng.choice(BEFORE_STATUS) + rng.choice(STATUS_LINES) % status + newline
    start += b"Retry-After: 7" + newline + b"Server: mock" + newline
    headers = b"".join(header + newline for header in rng.sample(HEADERS, rng.randrange(4)))
    rest = headers + newline + rng.choice(BODIES)
    if rng.random() < 0.1:
        rest = rest[: rng.randrange(len(rest))]
    first, second = sorted(rng.randrange(len(rest) + 1) for _ in range(2))
    parts = [start + rest[:first], rest[first:second], rest[second:]]
    return rng.choice([parts, [b"".join(parts)]])


@pytest.mark.parametrize("seed", [*in_campaign(0), *in_long(*range(1, 6))])
def test_the_status_decides_in_generated_responses(seed):
    async def main():
        async with webhook.new_client(ALLOWED) as client:
            for _ in range(rounds(2_000)):
                status = rng.choice([200, 200, 204, 304, 307, 404, 429, 503])
                await check(webhook.WebhookSender(client, Secrets()), status)

    async def check(sender, status):
        async with Mock(sloppy_response(rng, status)) as mock, asyncio.timeout(20):
            print([part[:200] for part in mock.answer])
            effect = Webhook(f"http://{mock.address}/")
            if status in (429, 503):
                with pytest.raises(RetryAfter, match=f"answered {status}; retry after 7 s"):
                    await sender.send(effect, "key")
            else:
                assert (await sender.send(effect, "key")).status == status
            assert len(mock.requests) == 1

    rng = random.Random(seed)
    asyncio.run(main())


def test_an_empty_query_and_headers_that_differ_only_in_case_are_sent():
    exchange(mock := Mock(), "http://{}/a?")
    assert mock.requests[0][0] == "POST /a? HTTP/1.1"
    exchange(mock := Mock(), headers={"X-Tag": "a", "x-tag": "b"})
    assert mock.requests[0][1]["x-tag"] == "a, b"


@pytest.mark.parametrize("answer", [OK, b"HTTP/1.1 200 OK\r\nNo colon\r\n\r\n", REFUSED])
def test_a_proxys_answer_to_connect_is_no_result(answer, monkeypatch):
    async def main():
        async with proxy:
            monkeypatch.setenv("HTTPS_PROXY", f"http://{proxy.address}")
            return await send(Webhook("https://hooks.test/"))

    resolve_to(monkeypatch, [])
    proxy = Mock(answer)

    assert isinstance(asyncio.run(main()), httpx.TransportError)
    [(line, headers, _)] = proxy.requests
    assert (line, headers["host"]) == ("CONNECT hooks.test:443 HTTP/1.1", "hooks.test:443")


@pytest.mark.parametrize(
    "fields",
    [
        {"headers": {"Authorization": "secret\r\nX: y"}},
        {"headers": {"A secret": "b"}},
        {"headers": {"X": "secret é"}},
        {"headers": {"Content-Length": "1"}, "body": "secret"},
        {"method": "A secret"},
    ],
)
def test_an_invalid_request_fails_for_good_and_quotes_nothing(fields):
    error = exchange(Mock(), **fields)

    assert isinstance(error, PermanentError) and "secret" not in str(error).lower()


@pytest.mark.parametrize("answer", [b"", b"nonsense\r\n\r\n"])
def test_a_broken_exchange_quotes_no_url(answer):
    error = exchange(Mock(answer), "http://ann:secret@{}/secret?secret")

    assert isinstance(error, httpx.TransportError) and "secret" not in repr(error)


def test_only_a_trusted_certificate_for_the_host_is_accepted(tls, monkeypatch):
    assert exchange(Mock(tls=tls), "https://{}/") == Response(200, b"ok")
    monkeypatch.delenv("SSL_CERT_FILE")
    error = exchange(mock := Mock(tls=tls), "https://{}/secret")

    assert isinstance(error, httpx.ConnectError) and not mock.requests
    assert "secret" not in str(error)


def resolve_to(monkeypatch, *answers):
    """Each lookup of a name gets the next list of addresses. Returns the names that were looked up."""

    def look_up(host, port, *arguments, **options):
        if host not in ("hooks.test", b"hooks.test"):
            return usual(host, port, flags=socket.AI_NUMERICHOST, type=socket.SOCK_STREAM)
        lookups.append(host)
        addresses = answers[len(lookups) - 1]
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (each, port)) for each in addresses]

    usual, lookups = socket.getaddrinfo, []
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return lookups


@pytest.mark.parametrize(
    ("host", "allowed", "arrives"),
    [
        ("127.0.0.1", [], False),
        ("[::ffff:127.0.0.1]", [], False),
        ("hooks.test", [], False),
        ("127.0.0.1", ["hooks.test"], False),
        ("HOOKS.test", ["hooks.TEST"], True),
        ("hooks.test", ["127.0.0.0/8"], True),
    ],
)
def test_a_private_address_is_connected_to_only_if_allowed(host, allowed, arrives, monkeypatch):
    async def main():
        async with mock:
            url = f"http://{mock.address.replace('127.0.0.1', host)}/"
            return await send(Webhook(url), allowed=allowed)

    resolve_to(monkeypatch, ["127.0.0.1"])
    mock = Mock()
    outcome = asyncio.run(main())

    if arrives:
        assert outcome == Response(200, b"ok")
    else:
        assert isinstance(outcome, PrivateAddressError) and not mock.connections


def test_the_allowed_addresses_of_one_lookup_are_tried_in_turn(monkeypatch):
    async def main():
        async with mock:
            port = int(mock.address.partition(":")[2])
            with socket.create_server(("127.0.0.2", port)) as private, socket.socket() as closed:
                closed.bind(("127.0.0.3", port))
                effect = Webhook(f"http://hooks.test:{port}/")
                assert await send(effect, allowed=["127.0.0.1", "127.0.0.3"]) == Response(
                    200, b"ok"
                )
                assert not select.select([private], [], [], 0)[0]

    lookups = resolve_to(monkeypatch, ["127.0.0.2", "127.0.0.3", "127.0.0.1"], ["127.0.0.2"])
    mock = Mock()
    asyncio.run(main())

    assert len(lookups) == 1


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize(
    ("host", "answer", "allowed", "is_passed_on"),
    [
        *((host, None, [], False) for host in ("127.0.0.1", "[::1]", "2130706433", "0x7f.1")),
        *((host, None, [], False) for host in ("localhost", "A.localhost.", "%6cocalhost.")),
        ("127.0.0.1", None, ["127.0.0.1"], True),
        ("localhost", None, ["127.0.0.1"], True),
        ("hooks.test", ["127.0.0.1"], [], False),
        ("hooks.test", ["127.0.0.1", "127.0.0.2"], ["127.0.0.1"], False),
        ("hooks.test", ["127.0.0.1", "127.0.0.2"], ["127.0.0.0/8"], True),
        ("hooks.test", ["127.0.0.1"], ["hooks.test"], True),
        ("hooks.test", None, [], True),
    ],
)
def test_a_host_is_checked_before_a_proxy_hears_of_it(
    scheme, host, answer, allowed, is_passed_on, monkeypatch
):
    """The proxy forwards nothing. `answer` is the resolver's, and None if it knows no such name."""

    def look_up(name, port, *_, **__):
        addresses = [name] if name == "127.0.0.1" else answer
        if addresses is None:
            raise socket.gaierror
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (each, port)) for each in addresses]

    async def main():
        async with proxy:
            monkeypatch.setenv("ALL_PROXY", f"http://{proxy.address}")
            return await send(Webhook(f"{scheme}://{host}/"), allowed=allowed)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    proxy = Mock(REFUSED)

    assert isinstance(asyncio.run(main()), PrivateAddressError) != is_passed_on
    assert proxy.connections == is_passed_on


@pytest.mark.parametrize(
    ("variables", "scheme", "route"),
    [
        ({"HTTP_PROXY": "http://{}"}, "http", "proxy"),
        ({"HTTP_PROXY": "http://{}"}, "https", "direct"),
        ({"https_proxy": "{}"}, "https", "proxy"),
        ({"HTTPS_PROXY": "https://{}"}, "https", "proxy"),
        ({"ALL_PROXY": "http://{}"}, "http", "proxy"),
        ({"ALL_PROXY": "http://{}"}, "https", "proxy"),
        ({"ALL_PROXY": "http://:password@{}"}, "https", "proxy"),
        ({"ALL_PROXY": "http://{}", "NO_PROXY": "other.test,127.0.0.0/8"}, "https", "proxy"),
        ({"ALL_PROXY": "http://{}", "NO_PROXY": "127.0.0.1"}, "https", "direct"),
        ({"ALL_PROXY": "http://{}", "NO_PROXY": "*"}, "http", "direct"),
    ],
)
def test_the_environment_decides_the_route(variables, scheme, route, tls, monkeypatch):
    async def main():
        async with proxy, receiver:
            for name, value in variables.items():
                monkeypatch.setenv(name, value.format(proxy.address))
            for method in "POST", "OPTIONS":  # Only httpx sends the second.
                await send(Webhook(f"{scheme}://{receiver.address}/", method=method))

    proxy = Mock(REFUSED, tls=tls if "https://{}" in variables.values() else None)
    receiver = Mock(tls=tls if scheme == "https" else None)
    asyncio.run(main())

    assert (len(proxy.requests), receiver.connections) == ((2, 0) if route == "proxy" else (0, 2))


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_only_the_proxy_gets_its_credentials_and_none_is_bypassed(scheme, tls, monkeypatch):
    async def main():
        async with receiver:
            effect = Webhook(f"{scheme}://{receiver.address}/hook")
            async with proxy:
                monkeypatch.setenv("ALL_PROXY", f"http://ann:se%2Fcret@{proxy.address}")
                assert await send(effect) == Response(200, b"ok")
            return await send(effect)

    proxy, receiver = Mock(tunnels=tls), Mock()
    error = asyncio.run(main())

    credentials = [headers.get("proxy-authorization") for _, headers, _ in proxy.requests]
    assert credentials == [basic("ann:se/cret")] + [None] * (scheme == "https")
    assert isinstance(error, httpx.ConnectError) and "cret" not in str(error)
    assert not receiver.connections


class Socks(Mock):
    """A SOCKS 5 proxy that notes where it should connect, and then plays the receiver."""

    async def _serve(self, reader, writer):
        _, count = await reader.readexactly(2)
        await reader.readexactly(count)
        writer.write(b"\x05\x00")
        *address, port = struct.unpack("!4x4BH", await reader.readexactly(10))
        self.target = f"{'.'.join(map(str, address))}:{port}"
        writer.write(b"\x05\x00\x00\x01" + bytes(6))
        if self.tunnels:
            await writer.start_tls(self.tunnels)
        await super()._serve(reader, writer)


@pytest.mark.needs("socksio")
@pytest.mark.parametrize(
    ("variable", "protocol", "scheme"),
    [("ALL_PROXY", "socks5", "http"), ("HTTPS_PROXY", "socks5h", "https")],
)
def test_a_socks_proxy_is_used_and_never_bypassed(variable, protocol, scheme, tls, monkeypatch):
    async def main():
        async with receiver:
            effect = Webhook(f"{scheme}://{receiver.address}/hook")
            async with proxy:
                monkeypatch.setenv(variable, f"{protocol}://{proxy.address}")
                assert await send(effect) == Response(200, b"ok")
            return await send(effect)

    proxy, receiver = Socks(tunnels=tls if scheme == "https" else None), Mock()

    assert isinstance(asyncio.run(main()), httpx.ConnectError)
    assert proxy.target == receiver.address and not receiver.connections


@pytest.mark.parametrize(
    ("protocol", "remedy"), [("socks5", r"install 'httpx\[socks\]'"), ("socks4", "socks5h")]
)
def test_a_worker_does_not_start_with_a_proxy_that_it_cannot_use(protocol, remedy, monkeypatch):
    monkeypatch.setitem(sys.modules, "socksio", None)
    monkeypatch.setenv("ALL_PROXY", f"{protocol}://ann:secret@127.0.0.1:1")

    with pytest.raises(OperatorError, match=remedy) as raised:
        webhook.new_client()
    assert "secret" not in str(raised.value)


def test_a_worker_does_not_start_if_httpx_has_renamed_what_checks_addresses(monkeypatch):
    def pool_with_other_names(self, **options):
        self._backend = None

    with monkeypatch.context() as patch:
        patch.delattr(httpx.AsyncClient, "_init_transport")
        with pytest.raises(OperatorError, match="away from private addresses"):
            webhook.new_client()
    monkeypatch.setattr(httpcore.AsyncConnectionPool, "__init__", pool_with_other_names)
    with pytest.raises(OperatorError, match="away from private addresses"):
        webhook.new_client()


def test_a_worker_does_not_start_if_aiohttp_has_renamed_what_checks_addresses(library, monkeypatch):
    monkeypatch.delattr(aiohttp.TCPConnector, "_resolve_host")

    if library == "aiohttp":
        with pytest.raises(OperatorError, match="This release of aiohttp"):
            webhook.new_client()
    else:
        assert not isinstance(webhook.new_client(), fast_http.FastClient)


def test_connections_are_kept_for_only_so_many_hosts(library, monkeypatch):
    monkeypatch.setattr(fast_http, "KEPT_HOSTS_MAX", 0)
    exchange(mock := Mock())

    assert (mock.requests[0][1].get("connection") == "close") == (library == "aiohttp")
