"""Paginated lists and what is drawn, with the script in Node.js against a real web server."""

import pytest
from browsers.node import run_in_node
from processes.replica import replica
from processes.web_server import web_server

pytestmark = pytest.mark.campaign

APP = "team_chat:app"
PRELUDE = """
const { default: assert } = await import("node:assert/strict");
const sockets = [];
globalThis.WebSocket = class extends WebSocket { constructor(url) { super(url); sockets.push(this); } };
const app = connect("ann"), key = crypto.randomUUID(), channel = app.Channel(key);
const cursor = line => line.number, numbersOf = lines => lines.map(cursor);
const down = (first, last) => Array.from({ length: first - last + 1 }, (_, at) => first - at);
const toggle = (numbers, options) => channel.ask("toggle", { numbers }, options).then(app.synced);
async function open(query, options) {
  const list = { drawn: [], errors: [] };
  channel.paginate(query, {}, (lines, page) => {
    Object.assign(list, page, { lines, numbers: numbersOf(lines ?? []) });
    list.drawn.push(list.numbers);
  }, { error: error => list.errors.push(error.name), ...options });
  list.more = async count => {
    list.loadMore(count);
    await null;
    await until(() => !list.isLoading);
    await app.synced();
  };
  await until(() => list.drawn.length + list.errors.length);
  await app.synced();
  return list;
}
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    directory = tmp_path_factory.mktemp("chat")
    options = "--caller", "team_chat:who", "--rate", "100000", "--caller-actors", "100000"
    with (
        replica(directory / "data", APP) as running,
        web_server(directory, f"127.0.0.1:{running.port}", *options, app=APP) as web,
    ):
        yield lambda body: run_in_node(web, f"{PRELUDE} {body}; return null")


@pytest.mark.long
@pytest.mark.parametrize("options", ["{ pageSize: 5 }", "{ pageSize: 5, cursor }"])
def test_a_list_keeps_its_items_while_it_grows_at_either_end(run, options):
    run(f"""await toggle(down(112, 100));
        const list = await open("latest", {options});
        await list.more();
        const loaded = list.lines, since = list.drawn.length;
        for (let top = 115; top < 125; top += 3) await toggle(down(top, top - 2));
        assert.deepEqual(list.numbers, down(124, 103));
        assert(list.drawn.slice(since).every(numbers => numbers.at(-1) === 103));
        assert(loaded.every(line => list.lines.includes(line)));
        await list.more();
        await toggle(down(99, 88));
        assert.deepEqual([list.numbers, list.hasMore, list.errors], [down(124, 88), false, []])""")


@pytest.mark.later_cases_long
@pytest.mark.parametrize("options", ["{ pageSize: 4 }", "{ pageSize: 4, cursor }"])
def test_later_items_take_the_place_of_a_first_page_that_is_removed(run, options):
    run(f"""await toggle(down(10, 1));
        const list = await open("latest", {options});
        await toggle(down(10, 7));
        assert.deepEqual([list.numbers, list.hasMore], [down(6, 3), true]);
        await toggle([6, 3]);
        assert.deepEqual(list.numbers, [5, 4, 2, 1]);
        await until(() => !list.hasMore);
        assert(list.drawn.every(numbers => numbers.length === 4))""")


@pytest.mark.long
@pytest.mark.parametrize("query", ["refusing", "cutting"])
def test_with_a_cursor_a_bound_on_the_page_does_not_end_the_list(run, query):
    run(f"""await toggle(down(30, 1));
        const list = await open("{query}", {{ pageSize: 10, cursor }});
        while (list.hasMore) await list.more();
        assert.deepEqual([list.numbers, list.errors], [down(30, 1), []])""")


@pytest.mark.long
def test_a_refused_load_keeps_the_items_and_reports_its_error(run):
    run("""const lists = [await open("refusing", { pageSize: 10 }), await open("refusing", { pageSize: 10, cursor })];
        await toggle(down(30, 1));
        for (const list of lists) {
          await list.more(11);
          assert.deepEqual([list.numbers, list.hasMore, list.error.message, list.errors], [down(30, 21), true, "too many", ["Rejected"]]);
        }
        await lists[1].more();
        assert.deepEqual([lists[1].numbers, lists[1].error], [down(30, 11), null])""")


@pytest.mark.long
def test_a_cursor_that_repeats_is_an_error(run):
    run("""await toggle(down(9, 1));
        assert.deepEqual((await open("latest", { cursor: () => 5 })).errors[0], "TypeError")""")


@pytest.mark.long
def test_a_gap_is_filled_although_items_arrive_in_every_round_trip(run):
    run("""await toggle(down(12, 1));
        const list = await open("latest", { pageSize: 10, cursor });
        const writer = connect("bob").Channel(key);
        const [socket] = sockets;
        const send = socket.send.bind(socket);
        let top = 12;
        const add = count => writer.ask("toggle", { numbers: down(top += count, top - count + 1) });
        const bursts = [8];
        let sent = Promise.resolve();
        socket.send = data => {
          const copy = data.slice();
          sent = sent.then(() => top < 100 && add(bursts.pop() ?? 1)).then(() => send(copy));
        };
        await add(8);
        await until(() => list.numbers[0] > 12);
        assert.deepEqual(list.numbers, down(list.numbers[0], 3))""")


def growing(query, options, count, after_adding=""):
    """Script that adds `count` items before each live query that a list opens, until it draws."""
    return f"""await toggle(down(30, 1));
        const list = await open("{query}", {options});
        await list.more();
        const last = list.numbers.at(-1);
        const writer = connect("bob").Channel(key);
        const [socket] = sockets;
        const send = socket.send.bind(socket);
        let top = 30;
        let roundTrips = 0;
        const add = count => writer.ask("toggle", {{ numbers: down(top += count, top - count + 1) }});
        const waiting = [];
        socket.send = async data => {{
          if (typeof data === "string") return send(data);
          const opensQuery = Buffer.from(data).includes(key);
          if (!opensQuery && waiting.length === 0) return send(data);
          if (waiting.push(data.slice()) > 1) return;
          roundTrips++;
          const updated = new Promise(resolve => socket.addEventListener("message", resolve));
          await add({count});
          {after_adding}
          waiting.splice(0).forEach(send);
        }};
        await add(6);
        await until(() => list.numbers[0] > 30);
        assert.deepEqual([list.numbers, list.errors], [down(list.numbers[0], list.numbers.at(-1)), []]);"""


@pytest.mark.long
@pytest.mark.parametrize("options", ["{ pageSize: 4 }", "{ pageSize: 4, cursor }"])
def test_a_list_that_grows_by_a_page_in_each_round_trip_soon_draws(run, options):
    run(f"""{growing("latest", options, 4)}
        assert(roundTrips >= 1 && roundTrips <= 5, `${{roundTrips}} round trips`);
        assert.equal(list.numbers.at(-1), last)""")


@pytest.mark.long
def test_a_list_keeps_its_items_if_all_are_pushed_out_while_it_waits_for_more(run):
    run(f"""{growing("latest", "{ pageSize: 4 }", 4, after_adding="await updated;")}
        assert.equal(list.numbers.at(-1), last)""")


@pytest.mark.long
@pytest.mark.parametrize("query", ["refusing", "cutting"])
def test_a_growing_list_reports_no_error_if_the_app_bounds_its_pages(run, query):
    run(growing(query, "{ pageSize: 6, cursor }", 4))


@pytest.mark.long
def test_a_flood_ends_the_list_early_instead_of_holding_up_the_page(run):
    run("""await toggle(down(5, 1));
        const list = await open("latest", { pageSize: 2, cursor });
        await toggle(down(200, 6));
        await list.more();
        assert.deepEqual([list.numbers, list.hasMore], [down(200, 157), true])""")


@pytest.mark.long
@pytest.mark.parametrize(
    ("query", "size"),
    [
        ("latest", 4),
        *(pytest.param(*each, marks=pytest.mark.long) for each in [("latest", 1), ("cutting", 5)]),
    ],
)
def test_a_list_with_a_cursor_follows_random_changes(run, query, size):
    run(f"""let seed = {size};
        const random = count => (seed = seed * 48271 % 2147483647) % count;
        const model = new Set(down(30, 10).filter(() => random(2)));
        await toggle([...model]);
        const list = await open("{query}", {{ pageSize: {size}, cursor }});
        for (let step = 0; step < 60; step++) {{
          const before = list.numbers;
          const numbers = Array.from({{ length: 1 + random(5) }}, () => (random(5) ? random(40) : before.at(-1) ?? 0));
          for (const number of numbers) model.delete(number) || model.add(number);
          if (!random(12)) list.loadMore();
          if (!random(12)) sockets.at(-1).close();
          await toggle(numbers);
          await app.synced();
          const all = [...model].sort((left, right) => right - left);
          assert.deepEqual(list.numbers, all.slice(0, list.numbers.length));
          assert(list.numbers.length >= Math.min(all.length, {size}, 3));  // "cutting" returns 3
          assert(before.every(number => list.numbers.includes(number) === model.has(number)));
          await until(() => list.hasMore === list.numbers.length < all.length);
        }}
        assert.deepEqual(list.errors, [])""")


@pytest.mark.long
def test_optimistic_changes_cannot_spoil_each_other_or_the_list(run):
    run("""await toggle(down(9, 1));
        const list = await open("latest", { pageSize: 3 }), line = { number: 10, text: "" }, thrown = [];
        globalThis.reportError = error => thrown.push(error.message);
        for (const change of [
          lines => lines.unshift(line),
          lines => { lines[0].text += "!"; },
          lines => { lines.length = 0; throw new Error("halfway"); },
          lines => lines.filter(({ number }) => number !== 8),
          lines => [...lines, { number: 0, text: "beyond what is loaded" }],
        ]) {
          toggle([], { optimistic: update => update(channel, "latest", change) });
          await null;
        }
        assert.deepEqual([list.numbers, list.lines[0].text, line.text, list.hasMore], [[10, 9, 7], "!", "", true]);
        assert(thrown.includes("halfway"))""")


@pytest.mark.long
def test_a_list_that_opens_while_a_reply_is_lost_draws_the_change_once(run):
    run("""await toggle([1]);
        const [deaf] = sockets;
        let seen;  // This keeps the web server's answer ready, so that it arrives before the repeated reply.
        connect("ann").Channel(key).paginate("latest", {}, lines => { seen = lines.length; });
        deaf.onmessage = null;
        toggle([2], { optimistic: update => update(channel, "latest", lines => [{ number: 2 }, ...lines]) });
        await until(() => seen === 2);
        assert.deepEqual(app.pending, [{ actor: "Channel", key, name: "toggle", fields: { numbers: [2] } }]);
        deaf.onclose();
        const list = await open("latest");
        assert.deepEqual([new Set(list.drawn.map(String)), app.pending], [new Set(["2,1"]), []])""")
