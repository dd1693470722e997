"""The page script and the Python client of the latest release read models, `Any` and local times."""

import contextlib
import json
import os
import subprocess
import sys
from unittest import mock

import pytest
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import web_server
from stored_cases import LATEST
from stores import HERE, unpack_code
from test_mixed import Mixed, environment

from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.protocol.slots import CONTROL_STATUS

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

with BlockingClient.connect(sys.argv[1], connect_s=30) as client:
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


def check_page(old, server):
    script = old / "leftfold/runtime/web/script/leftfold.js"
    output = printed("node", "--input-type=module", "-e", PAGE, script, server.socket_url)
    booked, heard, closing, bill = json.loads(output)
    assert booked == heard
    assert booked["guest"] == {"name": "ann", "seats": 1}
    assert booked["at"] == "2030-01-31T20:00:00-05:00"
    assert booked["details"] == {"courses": [1, 2], "sent": "2030-02-01T01:00:00+00:00"}
    assert bill == {"tip": 1, "price": "1.10", "by": {"ann": [3]}}
    assert closing == "2030-01-31T20:00:00"


def check_client(old, addresses):
    output = printed(sys.executable, "-c", CLIENT, addresses, cwd=HERE, env=environment(old))
    assert output.splitlines() == [
        "name='bob' seats=1",
        "2030-01-31T20:00:00-05:00",
        "{'courses': [1, 2], 'sent': '2030-01-31T20:00:00-05:00'}",
        "2030-01-31T20:00:00",
    ]


@pytest.mark.campaign
def test_its_page_script_reads_them(old, port, tmp_path):
    with web_server(tmp_path, f"127.0.0.1:{port}", app=APP, cwd=HERE) as server:
        check_page(old, server)


@pytest.mark.campaign
def test_its_python_client_reads_them(old, port):
    check_client(old, f"127.0.0.1:{port}")


@pytest.mark.long
def test_both_read_them_at_each_step_of_a_rolling_upgrade(old, tmp_path):
    """The release's web server stays to the end, and so does its `leftfold call`."""
    cluster = Mixed(tmp_path, APP)
    addresses = ",".join(f"{host}:{port}" for host, port in cluster.addresses)

    def check(server):
        check_page(old, server)
        check_client(old, addresses)
        words = "Table", "tool", "book", '{"name": "cy"}', "2030-01-31T20:00:00+01:00"
        command = sys.executable, "-m", "leftfold.tools", "call", *words, "--connect", addresses
        booked = json.loads(printed(*command, env=environment(old)))
        assert booked["guest"] == {"name": "cy", "seats": 1}

    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.end)
        for id in cluster.initial_members:
            cluster.start(id, old)
        cluster.wait_ready()
        with mock.patch.dict(os.environ, environment(old)):
            server = cleanup.enter_context(web_server(tmp_path, addresses, app=APP, cwd=HERE))
        check(server)

        cluster.folder = tmp_path / "upgraded project"
        cluster.folder.mkdir()
        source = (HERE / "almanac.py").read_text()
        (cluster.folder / "almanac.py").write_text(source.replace("[Table]", "[Table], scratch=[]"))
        for id in cluster.initial_members:
            assert cluster.stop(id) == 0
            cluster.start(id)
            cluster.wait_ready(id)
            cluster.transfer(id)
            check(server)
        wait_until(lambda: cluster.control(1, CONTROL_STATUS)["rules"] == NEWEST, "the version")
        check(server)
        with web_server(cluster.folder, addresses, app=APP, cwd=cluster.folder) as new_server:
            check_page(old, new_server)
        cluster.agree()
