"""The page script and the Python client of the latest release read models, `Any` and local times."""

import json
import subprocess
import sys

import pytest
from processes.replica import DEADLINE_S, replica
from processes.web_server import web_server
from stored_cases import LATEST
from stores import HERE, unpack_code
from test_mixed import environment

APP = "almanac:app"
PAGE = """
const [script, url] = process.argv.slice(1);
const { connect } = await import(script);
const table = connect({ url }).Table("page");
const heard = new Promise(resolve => table.on("Booked", resolve, { last: 1 }));
const at = new Date("2030-02-01T01:00:00Z");
const booked = await table.ask("book", { guest: { name: "ann" }, at });
const bill = await table.query("bill", { extras: { tip: 1 } });
const plain = (_, value) => value instanceof Map ? Object.fromEntries(value) : value;
console.log(JSON.stringify([booked, await heard, await table.query("closing"), bill], plain));
process.exit();
"""
CLIENT = """
import sys
from almanac import EVENING, Guest, Table
from leftfold import BlockingClient

with BlockingClient("127.0.0.1", int(sys.argv[1])) as client:
    events = client.events(actor=Table, key="client")
    booked = client.at(Table, "client").book(Guest(name="bob"), EVENING)
    assert next(events).message == booked
    print(booked.guest, booked.at.isoformat(), booked.details, sep="\\n")
    print(client.at(Table, "client").closing().isoformat())
"""


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    return unpack_code(LATEST, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    directory = tmp_path_factory.mktemp("almanac") / "replica"
    with replica(directory, APP, app_directory=str(HERE)) as running:
        yield running.port


def printed(*command, **options):
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=DEADLINE_S, check=False, **options
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.campaign
def test_its_page_script_reads_them(old, port, tmp_path):
    script = old / "leftfold/runtime/web/script/leftfold.js"
    with web_server(tmp_path, f"127.0.0.1:{port}", app=APP, cwd=HERE) as server:
        url = server.url.replace("http", "ws") + "/leftfold"
        output = printed("node", "--input-type=module", "-e", PAGE, script, url)
    booked, heard, closing, bill = json.loads(output)
    assert booked == heard
    assert booked["guest"] == {"name": "ann", "seats": 1}
    assert booked["at"] == "2030-01-31T20:00:00-05:00"
    assert booked["details"] == {"courses": [1, 2], "sent": "2030-02-01T01:00:00+00:00"}
    assert bill == {"tip": 1, "price": "1.10", "by": {"ann": [3]}}
    assert closing == "2030-01-31T20:00:00"


@pytest.mark.campaign
def test_its_python_client_reads_them(old, port):
    output = printed(sys.executable, "-c", CLIENT, str(port), cwd=HERE, env=environment(old))
    assert output.splitlines() == [
        "name='bob' seats=1",
        "2030-01-31T20:00:00-05:00",
        "{'courses': [1, 2], 'sent': '2030-01-31T20:00:00-05:00'}",
        "2030-01-31T20:00:00",
    ]
