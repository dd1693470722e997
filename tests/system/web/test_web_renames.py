"""After a rename with `was=`, web clients may go on using the former names."""

from urllib.request import Request, urlopen

import pytest
from browsers.node import run_in_node
from processes.replica import DEADLINE_S, replica
from processes.web_server import web_server

pytestmark = pytest.mark.campaign

APP = "renamed_diary:app"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("renames")
    options = "--caller", "renamed_diary:who"
    with (
        replica(directory / "data", APP) as running,
        web_server(directory, f"127.0.0.1:{running.port}", *options, app=APP) as web,
    ):
        yield web


@pytest.mark.long
def test_a_page_may_use_former_names(server):
    page = """
        const app = connect("ann"), notes = app.Notes("ann"), events = [];
        let shown, isAllowed;
        notes.live("latest", {}, text => { shown = text; });
        notes.on("Noted", ({ text }) => events.push(text), { last: 9, access: is => { isAllowed = is; } });
        await notes.ask("jot", { text: "one" });
        await notes.ask("write", { text: "two" });
        await app.Diary("ann").ask("note", { text: "three" });
        await until(() => isAllowed && shown === "three" && events.length === 3);
        return [...events, await app.query("hello")];"""
    assert run_in_node(server, page) == ["one", "two", "three", "welcome"]


def test_a_former_name_gives_no_more_access(server):
    page = """
        const { Notes } = connect("eve");
        return [await outcome(Notes("ann").query("latest")), await outcome(Notes("eve").ask("wipe"))];"""
    assert run_in_node(server, page) == ["Forbidden", "TypeError"]


def test_an_event_stream_may_use_former_names(server):
    headers = {"Authorization": "Bearer ann"}
    stream = Request(f"{server.url}/events/Notes/ann/Noted", headers=headers)
    with urlopen(stream, timeout=DEADLINE_S) as response:
        assert response.headers.get_content_type() == "text/event-stream"


@pytest.mark.long
def test_an_http_request_may_use_former_names(server):
    headers = {"Authorization": "Bearer bob", "Content-Type": "application/json"}
    command = Request(f"{server.url}/ask/Notes/bob/jot", b'{"text": "one"}', headers)
    urlopen(command, timeout=DEADLINE_S).close()

    query = Request(f"{server.url}/query/Notes/bob/latest", headers=headers)
    with urlopen(query, timeout=DEADLINE_S) as response:
        assert response.read() == b'"one"'
