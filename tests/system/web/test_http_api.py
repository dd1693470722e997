"""Plain HTTP: commands, queries and events for programs without a WebSocket."""

import gzip
import http.client
import json
import zlib
from collections.abc import Iterator
from typing import Any

import pytest
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import RunningWebServer, request, web_server


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningWebServer]:
    directory = tmp_path_factory.mktemp("http")
    with (
        replica(directory / "exchange", "leftfold.actors.exchange:app") as running,
        web_server(directory, f"127.0.0.1:{running.port}", "--http", "0") as web,
    ):
        wait_until(lambda: ask(web, "Cancel", order_id=1)[0] == 409, "the cluster is connected")
        yield web


def ask(server: RunningWebServer, message: str, key: str = "", **fields: Any) -> tuple[int, Any]:
    """Send a command to the BTC order book, optionally with an idempotency key."""
    headers = {"Idempotency_Key": key} if key else {}
    return request(
        server, "POST", f"/ask/OrderBook/BTC/{message}", json.dumps(fields).encode(), **headers
    )


@pytest.mark.campaign
def test_the_same_idempotency_key_gets_the_same_answer(server: RunningWebServer) -> None:
    order = {"order_id": 7, "side": "buy", "price": 100, "quantity": 5}
    placed = (200, {"traded": 0, "resting": 5, "cancelled": 0})

    assert ask(server, "Limit", "first", **order) == placed
    assert ask(server, "Limit", "first", **order) == placed
    status, problem = ask(server, "Limit", "second", **order)
    assert (status, problem["title"]) == (409, "Rejected")
    assert problem["detail"] == "an order with this id is in the book"
    assert request(server, "GET", "/query/OrderBook/BTC/DepthOf?levels=3") == (
        200,
        {"buys": [[100, 5, 1]], "sells": []},
    )


def test_events_resume_after_the_last_event_id(server: RunningWebServer) -> None:
    def events(
        last: str, after: str = ""
    ) -> tuple[http.client.HTTPConnection, http.client.HTTPResponse]:
        connection = http.client.HTTPConnection("127.0.0.1", server.http_port, timeout=DEADLINE_S)
        headers = {"Last-Event-ID": last} if last else {}
        connection.request("GET", f"/events/OrderBook/ETH/Traded?after={after}", headers=headers)
        response = connection.getresponse()
        assert response.readline() == b": connected\n"
        assert response.readline().startswith(b"id: ")
        return connection, response

    def next_event(response: http.client.HTTPResponse) -> tuple[str, Any]:
        last = b""
        while not (line := response.readline()).startswith(b"data: "):
            assert line == b"\n" or line.startswith(b"id: ")
            last = line
        return last[4:].decode().strip(), json.loads(line.removeprefix(b"data: "))

    def trade(number: int) -> None:
        for id, side in ((2 * number, "buy"), (2 * number + 1, "sell")):
            fields = {"order_id": id, "side": side, "price": number, "quantity": 1}
            path = "/ask/OrderBook/ETH/Limit"
            assert request(server, "POST", path, json.dumps(fields).encode())[0] == 200

    connection, response = events("")
    trade(1)
    last, event = next_event(response)
    connection.close()
    assert (event["key"], event["event"]["price"]) == ("ETH", 1)

    trade(2)
    connection, response = events(last)
    trade(3)
    assert [next_event(response)[1]["event"]["price"] for _ in range(2)] == [2, 3]
    connection.close()

    connection, response = events("", after=last)
    second, event = next_event(response)
    connection.close()
    assert event["event"]["price"] == 2

    connection, response = events(second, after=last)
    assert next_event(response)[1]["event"]["price"] == 3
    connection.close()


def test_bad_requests_get_an_error_status_and_a_message(server: RunningWebServer) -> None:
    cross_origin = request(
        server, "GET", "/query/OrderBook/BTC/DepthOf", Origin="https://other.example"
    )
    wrong_host = request(server, "GET", "/query/OrderBook/BTC/DepthOf", Host="trap.example:8081")

    assert ask(server, "Limit", order_id="x")[0] == 400
    assert ask(server, "Nothing")[1]["detail"].startswith("OrderBook has no command Nothing")
    assert request(server, "GET", "/query/OrderBook/none/DepthOf")[0] == 404
    assert request(server, "GET", "/nowhere")[0] == 404
    assert "/query/App/best" in request(server, "GET", "/query/best")[1]["detail"]
    assert [cross_origin[0], wrong_host[0]] == [403, 403]


def test_a_compressed_body_is_read_up_to_the_limit(server: RunningWebServer) -> None:
    def status(coding: str, body: bytes) -> int:
        return request(server, "POST", "/ask/OrderBook/BTC/Cancel", body, Content_Encoding=coding)[
            0
        ]

    unknown_order = b'{"order_id": 1}'
    assert status("gzip", gzip.compress(unknown_order)) == 409
    assert status("deflate", zlib.compress(unknown_order)) == 409
    assert status("gzip", gzip.compress(unknown_order)[:-4]) == 400
    assert status("gzip", gzip.compress(unknown_order + b" " * 3_000_000)) == 413


def test_the_openapi_document_names_every_command_and_query(server: RunningWebServer) -> None:
    _, document = request(server, "GET", "/openapi.json")
    limit = document["paths"]["/ask/OrderBook/{key}/Limit"]["post"]

    assert len([path for path in document["paths"] if not path.startswith("/events/")]) == 8
    assert "/events/OrderBook/{key}/Traded" in document["paths"]
    assert limit["requestBody"]["content"]["application/json"]["schema"] == {
        "$ref": "#/components/schemas/Limit"
    }
    assert limit["requestBody"]["required"]
    assert "Placed" in document["components"]["schemas"]
