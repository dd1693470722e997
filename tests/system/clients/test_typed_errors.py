"""A subclass of `Rejected` on its way to each kind of client, old and new."""

import asyncio
import json
import shutil
import subprocess
import urllib.error
import urllib.request
from decimal import Decimal

import jsonschema
import pytest
from processes.replica import DEADLINE_S, replica
from processes.web_server import web_server
from refusing import Cart, Line, OverBudget, SoldOut, app

from leftfold import BlockingClient, Client, Folded
from leftfold.actors.post import EncodedCommand
from leftfold.actors.system_messages.web_requests import RunOnce, TrackQuery
from leftfold.runtime.web.messages.web_schema import web_schema
from leftfold.runtime.web.script import FOLDER
from leftfold.tools.commands.types import Declarations

OVER_BUDGET = {
    "name": "OverBudget",
    "fields": {"excess": "1.5", "lines": [{"item": "pot", "price": "11.5"}], "currency": "EUR"},
}
PAGE = """
const { connect } = await import(process.argv[1]);
const app = connect({ url: process.argv[2] });
const cart = app.Cart("page"), shown = error => [error.name, error.message, error.rejection];
await cart.ask("add", { item: "free", price: "0" });
console.log(JSON.stringify([
  await app.Cart("empty").ask("add", { item: "pot", price: "11.5" }).catch(shown),
  await cart.query("check").catch(error => error.rejection.fields.excess),
  await new Promise(error => cart.live("check", {}, () => {}, { error })).then(e => e.rejection.name),
]));
process.exit(0);
"""


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with replica(tmp_path_factory.mktemp("typed") / "data", "refusing:app") as running:
        yield f"127.0.0.1:{running.port}"


@pytest.fixture(scope="module")
def server(address, tmp_path_factory):
    with web_server(tmp_path_factory.mktemp("typed"), address, app="refusing:app") as running:
        yield running


@pytest.mark.campaign
def test_both_clients_raise_the_class(address):
    async def ask():
        async with Client.connect(address) as client:
            await client.ask("a", Cart.add("unicorn", Decimal(1)))

    with pytest.raises(SoldOut, match="no unicorn left"):
        asyncio.run(ask())
    with BlockingClient.connect(address) as client, pytest.raises(OverBudget) as raised:
        client.at(Cart, "a").add("pot", Decimal(11))
    assert (raised.value.excess, raised.value.lines) == (1, [Line("pot", Decimal(11))])


def test_a_request_that_does_not_ask_for_details_gets_only_the_reason():
    fold = Folded(app)
    fold.at(Cart, "a").add("tea", Decimal(1))
    id, body = fold.app.encode(Cart.close())
    once = RunOnce(bytes(16), bytes(16), 1, EncodedCommand("str", b"a", id, 0, body))
    assert fold.ask_system(once).body == fold.ask_system(once).body == b"no cart left"
    id, body = fold.app.encode(Cart.check())
    assert fold.ask_system(TrackQuery(id, 0, b"a", body, "")).outcome.body == b"OverBudget"


@pytest.mark.campaign
@pytest.mark.parametrize("headers", [{}, {"Idempotency-Key": "once"}])
def test_http_has_the_name_and_the_fields_that_openapi_describes(server, headers):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    body = b'{"item": "pot", "price": "11.5"}'
    with pytest.raises(urllib.error.HTTPError) as raised:
        opener.open(urllib.request.Request(f"{server.url}/ask/Cart/h/add", body, headers))
    with raised.value as response, opener.open(f"{server.url}/openapi.json") as described:
        problem, document = json.load(response), json.load(described)

    assert problem == {
        "title": "Rejected",
        "status": 409,
        "detail": "over budget",
        "rejection": OVER_BUDGET,
    }
    schema = document | {"$ref": "#/components/schemas/Problem"}
    jsonschema.validate(problem, schema)
    with pytest.raises(jsonschema.ValidationError):
        jsonschema.validate(problem | {"rejection": OVER_BUDGET | {"name": "SoldOut"}}, schema)


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("node"), reason="needs node")
def test_a_page_gets_the_name_and_the_fields(server):
    script = (FOLDER / "leftfold.js").as_uri()
    node = ["node", "--input-type=module", "-e", PAGE]
    output = subprocess.check_output([*node, script, server.socket_url], timeout=DEADLINE_S)
    assert json.loads(output) == [["Rejected", "over budget", OVER_BUDGET], "0.10", "OverBudget"]


def test_typescript_tells_the_errors_apart_by_name():
    text = Declarations(web_schema(app), bigint=False).text()
    assert '{ name: "OverBudget"; fields: OverBudget } | { name: "SoldOut"' in text
    assert "interface OverBudget {\n  excess: string;\n  lines: Array<Line>;" in text
