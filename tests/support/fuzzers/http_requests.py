"""HTTP: how bytes are split changes no request, and no request follows a connection's last one."""

from contextlib import nullcontext
from types import SimpleNamespace

from leftfold.runtime.web.http.request_reader import HEAD_BYTES_MAX, RequestReader

BODY_BYTES_MAX = 64
CONNECTION = SimpleNamespace(client_address=lambda headers: "127.0.0.1")
QUERY = "GET /query/Lot/lamp/price?at=1 HTTP/1.1|Host: shop|Cookie: id=7||"
COMMAND = "POST /ask/Lot/lamp/bid HTTP/1.1|Host: shop|"
REQUESTS = [
    QUERY,
    COMMAND + "Content-Length: 2|Expect: 100-continue||{}",
    COMMAND + "Transfer-Encoding: chunked||2;a=b|{}|0|Trailer: 1||",
    COMMAND + "Connection: Upgrade|Upgrade: h2c|Content-Length: 2||{}",
    COMMAND + "Connection: close||",
    "GET /leftfold HTTP/1.1|Connection: Upgrade|Upgrade: websocket||",
    "HEAD http://shop/index.html#top HTTP/1.0|Connection: keep-alive||",
    "OPTIONS * HTTP/1.1||",
    "CONNECT shop:443 HTTP/1.1||",
]


def seeds():
    for request in REQUESTS:
        yield (request + QUERY).replace("|", "\r\n").encode()


def checker():
    return nullcontext(check)


def parsed(pieces):
    reader = RequestReader(CONNECTION, BODY_BYTES_MAX)
    requests = []
    for piece in pieces:
        reader.unread += piece
        requests.extend(iter(reader.next_request, None))
    reader.close()
    assert not any(request.is_last for request in requests[:-1])
    return [contents(request) for request in requests]


def contents(request):
    if request.problem:
        assert request.is_last
        return None
    assert request.path.startswith("/")
    assert len(request.body) <= BODY_BYTES_MAX
    return request.method, request.path, request.query_string, request.headers, request.body


def check(data):
    # Near the limit on a head, the split may decide whether a request is refused.
    data = data[: HEAD_BYTES_MAX // 4]
    step = 1 + len(data) % 31
    assert parsed([data]) == parsed(data[at : at + step] for at in range(0, len(data), step))
