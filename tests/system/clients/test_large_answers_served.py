"""An answer of 8 MiB passes through a replica and a web server, to every kind of client."""

import asyncio
import json
import urllib.error
import urllib.request

import msgspec
import pytest
from boards import Board, cards
from processes.command import leftfold
from processes.replica import replica
from processes.web_server import plain_browser, web_server

from leftfold import BlockingClient, Client
from leftfold.actors.protocol.slot_layout import REPLY, SlotType
from leftfold.runtime.client.codec import call
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.wire.browser_protocol import LIVE

pytestmark = pytest.mark.campaign
SIZE = 8_300


@pytest.fixture(scope="module")
def client_and_server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("boards")
    options = ("--caller", "boards:caller", "--rate", "20")
    with (
        replica(directory / "data", "boards:app") as running,
        BlockingClient("127.0.0.1", running.port) as client,
        web_server(directory, f"127.0.0.1:{running.port}", *options, app="boards:app") as server,
    ):
        client.at(Board, "launch").resize(SIZE)
        yield client, server


@pytest.mark.long
def test_a_client_gets_many_at_once(client_and_server):
    client, _ = client_and_server

    async def run():
        async with Client(client.host, client.port) as other:
            queries = [other.query("launch", Board.first(SIZE - less)) for less in range(6)]
            return await asyncio.gather(*queries)

    answers = asyncio.run(run())
    assert [len(answer) for answer in answers] == [SIZE - less for less in range(6)]


def test_a_query_for_another_caller_gets_one(client_and_server):
    client, _ = client_and_server
    assert len(client.query("launch", Board.show(), caller="ann")) == SIZE


def test_call_shows_one(client_and_server):
    client, _ = client_and_server
    done = leftfold("call", "Board", "launch", "show", "--connect", f"127.0.0.1:{client.port}")
    assert done.returncode == 0
    assert len(json.loads(done.stdout)) == SIZE


def test_http_gets_one_and_pays_for_it(client_and_server):
    _, server = client_and_server
    url = f"{server.url}/query/Board/launch/show"
    request = urllib.request.Request(url, headers={"Authorization": "Bearer ann"})
    with urllib.request.urlopen(request) as response:
        assert json.load(response) == cards(SIZE)
    with pytest.raises(urllib.error.HTTPError, match="429") as refused:
        urllib.request.urlopen(request)
    refused.value.close()


@pytest.mark.later_cases_long
@pytest.mark.parametrize("kind", [SlotType.QUERY, LIVE])
def test_a_page_gets_one(client_and_server, kind):
    _, server = client_and_server
    with plain_browser(server, max_size=None) as browser:
        messages = browser.hello(f"user-{kind}")["schema"]["messages"]
        (id,) = (int(id) for id, message in messages.items() if message["name"].endswith("show"))
        encoded = call("launch", Board.show())
        query = bytearray(frames.query(id, browser.session, 1, encoded.key, encoded.body))
        query[4] = kind
        browser.connection.send(bytes(query))

        answer = msgspec.msgpack.decode(browser.bytes()[REPLY.size :])

    assert answer == {"value": cards(SIZE)}
