"""The script in Node.js against a real web server: copies, optimistic updates, pages and access."""

import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from browsers.node import run_in_node
from processes.replica import DEADLINE_S, replica
from processes.web_server import web_server

pytestmark = pytest.mark.campaign

APP = "kanban:app"


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("kanban")


@pytest.fixture(scope="module")
def server(directory):
    options = "--caller", "kanban:who", "--grace-s", "0.5"
    with (
        replica(directory / "data", APP) as running,
        web_server(directory, f"127.0.0.1:{running.port}", *options, app=APP) as web,
    ):
        yield web


@pytest.mark.long
def test_every_call_has_the_values_that_it_was_made_with(server):
    assert run_in_node(
        server,
        """await connect("ann").Board("copies").ask("fill", { count: 5 });
        const board = connect("ann").Board("copies"), form = { limit: 1 }, names = ["ann", "cy"];
        const calls = [board.query("first", form), new Promise(draw => board.live("first", form, draw))];
        const admitted = board.ask("admit", { names });
        form.limit = 4;
        names.length = 0;
        await admitted;
        return [(await Promise.all(calls)).map(cards => cards.length), await connect("cy").Board("copies").query("people")]""",
    ) == [[1, 1], []]


@pytest.mark.long
def test_a_welcome_has_an_index_between_earlier_and_later_commands(server):
    welcomed, later = run_in_node(
        server,
        """const clientOf = app => app.Board[Symbol.for("leftfold.address")][0];
        const first = connect("ann");
        await first.Board("index").ask("clear");
        first.Board("index").live("people", {}, () => {});
        let client;
        do {
          const app = connect("ann");
          await app.Board("index").ask("clear");
          client = clientOf(app);
          app.close();
        } while (client.greeted < clientOf(first).requests.written);
        return [client.greeted, client.requests.written]""",
    )

    assert 0 < welcomed < later


OPTIMISTIC = """const app = connect("ann"), board = app.Board(key), drawn = [];
    await board.ask("fill", { count: 2 });
    board.live("first", {}, cards => drawn.push(cards.map(({ id }) => id).join("")));
    await until(() => drawn.length);
    const add = (id, fields = { id, at: 0 }, name = "add") => outcome(board.ask(name, fields, {
      optimistic: update => update(board, "first", cards => { cards.unshift({ id }); }),
    }));
    const distinct = () => drawn.filter((text, at) => text !== drawn[at - 1]);
"""


@pytest.mark.long
def test_an_optimistic_update_is_replaced_without_a_flicker_or_taken_back(server):
    at_once, drawn = run_in_node(
        server,
        f"""const key = "optimistic"; {OPTIMISTIC}
        const added = [add(2), add(3)];
        await null;
        const atOnce = drawn.at(-1);
        await Promise.all(added);
        await app.synced();
        await add(8, {{ id: 0, column: "archive" }}, "move");
        await add(9, {{}}, "enter");  // It changes no answer.
        await until(() => drawn.at(-1) === "3201");
        return [atOnce, distinct()]""",
    )

    assert at_once == "3201"
    assert drawn == ["01", "3201", "83201", "3201", "93201", "3201"]


def test_an_update_is_not_shown_twice_when_its_reply_is_lost(server):
    assert run_in_node(
        server,
        f"""let socket;
        globalThis.WebSocket = class extends WebSocket {{ constructor(url) {{ super(url); socket = this; }} }};
        const key = "lost reply"; {OPTIMISTIC}
        const deaf = socket;
        // This keeps the web server's answer ready, so that it arrives before the repeated reply.
        let count;
        connect("ann").Board(key).live("first", {{}}, cards => {{ count = cards.length; }});
        deaf.onmessage = null;
        const added = add(2);
        await until(() => count === 3);
        deaf.onclose();
        await added;
        await app.synced();
        return distinct()""",
    ) == ["01", "201"]


@pytest.mark.long
def test_more_items_are_loaded_until_there_are_none(server):
    steps = run_in_node(
        server,
        """const board = connect("ann").Board("pages"), steps = [];
        await board.ask("fill", { count: 25 });
        await new Promise(done => board.paginate("first", {}, (cards, { hasMore, isLoading, loadMore }) => {
          steps.push([cards.length, cards.at(-1).id, hasMore, isLoading]);
          loadMore();
          if (!hasMore) done();
        }, { pageSize: 10 }));
        return steps""",
    )

    assert steps == [
        *([10, 9, True, False], [10, 9, True, True], [20, 19, True, False], [20, 19, True, True]),
        [25, 24, False, False],
    ]


def test_presence_follows_the_guard(server):
    errors = run_in_node(
        server,
        """const [ann, bob, cy, dee] = ["ann", "bob", "cy", "dee"].map(user => connect(user).Board("here")), errors = [];
        const people = names => until(async () => String(await outcome(ann.query("people"))) === names);
        const options = user => ({ error: ({ name }) => errors.push(`${user} ${name}`) });
        bob.presence("enter", "leave", options("bob"));
        cy.presence("enter", "leave", options("cy"));
        await people("bob");
        await until(() => errors.length);
        const stop = dee.presence("join", "leave", options("dee"));  // Entering gives her access.
        await people("bob,dee");
        await ann.ask("admit", { names: ["ann", "cy"] });
        stop();
        await people("cy");
        await ann.ask("admit", { names: ["ann", "bob"] });
        await people("bob");
        return errors""",
    )

    assert errors == ["cy Forbidden", "bob Forbidden", "cy Forbidden"]


def test_a_subscription_is_told_of_its_access_and_stays_open(server):
    told = run_in_node(
        server,
        """const ann = connect("ann").Board("told"), cy = connect("cy"), told = {};
        const note = name => value => (told[name] ??= []).push(value);
        await ann.ask("fill", { count: 3 });
        await ann.ask("move", { id: 1, column: "done" });
        cy.Board("told").on("Moved", ({ id }) => note("events")(id), { access: note("on") });
        cy.Board("told").live("people", {}, note("answers"), { access: note("live") });
        cy.Board("missing").on("Moved", note("events"), { access: note("missing") });
        connect("").Wall("w").on("Moved", note("events"), { access: note("guest") });
        await until(() => told.on && told.live && told.missing && told.guest);
        await ann.ask("admit", { names: ["ann", "cy"] });
        await ann.ask("move", { id: 2, column: "done" });
        await until(() => told.on[1] && told.live[1] && told.events);
        await ann.ask("admit", { names: ["ann"] });
        await until(() => told.on.length + told.live.length === 6);
        return told""",
    )

    assert told == {
        **{name: [False, True, False] for name in ("on", "live")},
        **{name: [False] for name in ("missing", "guest")},
        "events": [2],
        "answers": [[], None],
    }


@pytest.mark.long
def test_a_guest_gets_only_what_is_opened(server, directory):
    def status(path, body=None):
        try:
            with urlopen(Request(server.url + path, body), timeout=DEADLINE_S) as response:
                return response.status
        except HTTPError as error:
            with error:
                return error.code, json.load(error)["title"]

    outcomes = run_in_node(
        server,
        """await connect("ann").Wall("guests").ask("post");
        const wall = connect("").Wall("guests");
        return Promise.all([
          wall.ask("post"), wall.onLeave("post"), wall.query("count"),
          new Promise((draw, error) => wall.live("count", {}, draw, { error })),
          new Promise((take, error) => wall.on("Moved", take, { error, last: 1 })),
          wall.query("is_empty"),
        ].map(outcome))""",
    )
    refused = [("/ask/Wall/guests/post", b"{}"), ("/query/Wall/guests/count",)]

    assert outcomes == [*["Forbidden"] * 5, False]
    assert {status(*each) for each in (*refused, ("/events/Wall/Moved",))} == {(403, "Forbidden")}
    assert status("/query/Wall/guests/is_empty") == 200
    assert "visitors" not in next(directory.glob("web-*.log")).read_text()


def test_server_sent_events_begin_with_a_gap_after_a_malformed_id(server):
    headers = {"Authorization": "Bearer ann", "Last-Event-ID": "cut:12."}
    request = Request(f"{server.url}/events/Wall/Moved", headers=headers)
    with urlopen(request, timeout=DEADLINE_S) as stream:
        assert [stream.readline() for _ in range(3)][2] == b"event: gap\n"
