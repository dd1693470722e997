"""What the routes decide without a cluster. A call that passes their checks gets 401."""

import asyncio
from contextlib import closing

import pytest
from browsers.raw_http import Connection, request
from whispers import app

from leftfold.runtime.replica.token_file import unnamed
from leftfold.runtime.web.access.refusal_log import LINES_MAX
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.http_api import HttpApi
from leftfold.runtime.web.http.ports import listening
from leftfold.runtime.web.process import WebServer

QUERY = "GET /query/Room/hall/CountOf"
UPGRADE = "Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13"


def responses(*requests, **options):
    async def run():
        config = WebConfig(app="whispers:app", port=0, **options)
        routes = WebServer(config, app).routes
        async with listening(routes, config, None, lambda: None, lambda: None) as port:
            client = Connection(*await asyncio.open_connection("127.0.0.1", port))
            with closing(client.writer):
                return [await client.response(sent) for sent in requests]

    return asyncio.run(asyncio.wait_for(run(), 60))


def get(static, path):
    [(status, _, body)] = responses(request(f"GET {path}"), static=static)
    return status, body


@pytest.mark.long
@pytest.mark.parametrize("has_pages", [False, True])
def test_a_missing_favicon_is_204_and_other_missing_files_are_404(tmp_path, has_pages):
    static = tmp_path if has_pages else None

    assert get(static, "/favicon.ico") == (204, b"")
    assert get(static, "/images/favicon.ico")[0] == 404


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("path", "is_served"),
    [
        ("favicon.ico", True),
        (".well-known/security.txt", True),
        (".well-known/.secret", False),
        (".well-known/../.env", False),
        ("old/.well-known/security.txt", False),
    ],
)
def test_which_files_of_the_app_are_served(tmp_path, path, is_served):
    (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / path).write_bytes(b"content")

    assert (get(tmp_path, f"/{path}") == (200, b"content")) == is_served


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("headers", "status"),
    [
        (["Sec-Fetch-Site: same-site", "Sec-Fetch-Dest: object"], 403),
        (["Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: image"], 403),
        (["Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: document"], 401),
        (["Sec-Fetch-Site: cross-site", "Origin: https://shop.example"], 401),
        (["Sec-Fetch-Site: same-origin", "Sec-Fetch-Dest: empty"], 401),
    ],
)
def test_another_site_cannot_embed_what_needs_a_login(headers, status):
    lines = QUERY, "GET /events/Room/Said", "GET /openapi.json", "GET /leftfold.js"
    options = {
        "origins": ("https://shop.example",),
        "file_tokens": unnamed(["secret"]),
        "private_openapi": True,
    }
    answered = responses(*(request(line, *headers) for line in lines), **options)

    assert [each for each, _, _ in answered] == [status, status, status, 200]


def test_a_browsers_command_needs_an_idempotency_key():
    sent = request("POST /ask/Room/hall/Say", "Origin: http://localhost", body="{}")
    [(status, _, body)] = responses(sent)

    assert status == 400 and b"IdempotencyKeyMissing" in body


@pytest.mark.long
def test_a_proxy_that_replaces_the_host_header_is_named_as_the_cause():
    [(status, _, body)] = responses(request(QUERY).replace(b"localhost", b"upstream"))

    assert status == 403
    assert b"the host 'upstream'. Behind a proxy, pass on the client's Host header" in body


@pytest.mark.long
@pytest.mark.parametrize(("proxies", "lines"), [((), 1), (("10.0.0.1",), 1), (("127.0.0.1",), 0)])
def test_an_operator_who_has_not_named_the_proxy_is_told_once(capsys, proxies, lines):
    responses(*[request("GET /", "X-Forwarded-For: 192.0.2.1")] * 3, trusted_proxies=proxies)

    assert capsys.readouterr().err.count("from 127.0.0.1 was ignored") == lines


@pytest.mark.long
def test_refused_origins_are_printed_at_a_limited_rate(capsys):
    origin, key = "Origin: https://other.example", f"Sec-WebSocket-Key: {'A' * 22}=="
    line = "Refused a request from 127.0.0.1: --origin does not list 'https://other.example'."

    responses(request("GET /leftfold", origin, *UPGRADE, key))
    assert capsys.readouterr().err.count(line) == 1
    responses(*[request(QUERY, origin)] * 50)
    assert LINES_MAX <= capsys.readouterr().err.count(line) < 2 * LINES_MAX


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "headers", [UPGRADE, UPGRADE[1:], [*UPGRADE, "Sec-WebSocket-Key: " + "A" * 10_000]]
)
def test_an_invalid_handshake_gets_400(headers):
    [(status, _, _)] = responses(request("GET /leftfold", *headers))

    assert status == 400


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("is_on", [False, True])
@pytest.mark.parametrize("origins", [(), ("https://shop.example",)])
def test_security_headers_are_on_every_response_or_on_none(is_on, origins):
    sent = request("GET /leftfold.js"), request("GET /missing")

    for _, headers, _ in responses(*sent, security_headers=is_on, origins=origins):
        assert ("frame-ancestors 'self'" in headers.values()) == is_on


@pytest.mark.long
def test_an_unknown_expectation_gets_417():
    [(status, _, _)] = responses(request(QUERY, "Expect: a-miracle"))

    assert status == 417


def test_health_checks_may_use_options():
    lines = "OPTIONS /healthz", "GET /healthz", "OPTIONS /", "OPTIONS *"

    assert [status for status, _, _ in responses(*map(request, lines))] == [503, 503, 204, 204]


def test_a_range_of_a_file_goes_on_the_wire(tmp_path):
    (tmp_path / "talk.mp3").write_bytes(talk := bytes(range(256)) * 100)
    asked = (request("GET /talk.mp3", f"Range: bytes={span}") for span in ("7-9", "7-"))

    assert [body for _, _, body in responses(*asked, static=tmp_path)] == [talk[7:10], talk[7:]]


def test_an_event_source_is_given_a_status_only_if_it_is_refused_for_good():
    async def who(token):
        if not token:
            raise ConnectionError("the login service is down")

    line, source = "GET /events/Room/hall/Said", "Accept: text/event-stream"
    program, stranger, first, *resuming = responses(
        request(line),
        request(line, source, "Authorization: Bearer wrong"),
        request(line, source),
        request(line, source, "Last-Event-ID: 0123abcd:1.0.0"),
        request(f"{line}?after=0123abcd:1.0.0", source),
        caller_of=who,
    )

    assert (program[0], stranger[0]) == (503, 401)
    comment = b": %s\n" % program[2]
    assert (first[0], first[2]) == (200, comment + b"id: unknown\n\n")
    for status, headers, body in resuming:
        assert (status, headers["Content-Type"], body) == (200, "text/event-stream", comment)


def test_a_failure_of_the_web_server_does_not_deny_that_a_command_has_run(monkeypatch):
    monkeypatch.setattr(HttpApi, "call", lambda *_: 1 / 0)
    answered = responses(request("POST /ask/Room/hall/Say"), request(QUERY))

    assert [status for status, _, _ in answered] == [504, 500]
