"""When the script draws, against a scripted web server, and which objects it keeps."""

import subprocess

import pytest

from leftfold.runtime.web.script import FOLDER

PRELUDE = """
import assert from "node:assert/strict";
import { connect } from "./leftfold.js";
import { clone, reuse } from "./leftfold-identity.js";

const schema = { actors: { Room: { id: 1, key: "str" } }, messages: {
  1: { name: "count", kind: "query", actor: "Room", version: 0, fields: [] },
  2: { name: "Count", boxed: true, fields: [["value", "int"]] },
  3: { name: "open", kind: "command", actor: "Room", version: 0, fields: [] },
} };
let socket, onSocket;
globalThis.fetch = async () => ({ status: 502 });
const tick = () => new Promise(setImmediate);
const FORBIDDEN = 15;
globalThis.WebSocket = class {
  static OPEN = 1;
  readyState = 1;
  sent = [];
  constructor() { onSocket(socket = this); }
  send(message) { this.sent.push(message); }
  close() {}
};
const tell = message => socket.onmessage({ data: JSON.stringify(message) });
const welcome = () => new Promise(done => { onSocket = done; }).then(() => socket.onopen())
  .then(() => tell({ type: "welcome", cluster: "c", schema, caller: "", frame_bytes_max: 999, index: 0, features: ["event guards"] }));
function answer(number, index, count, status = 0) {
  const frame = new Uint8Array([...new Uint8Array(48), 0x81, 0xa5, ...Buffer.from("value"), count]);
  Object.assign(frame, { 0: frame.length, 4: 64, 6: 2, 24: number, 32: index, 44: status, 45: status >> 8 });
  socket.onmessage({ data: frame.buffer });
}
"""


def run(body):
    command = ["node", "--input-type=module", "-e", f"{PRELUDE} {body}; process.exit()"]
    done = subprocess.run(command, cwd=FOLDER, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.campaign
def test_after_a_reconnect_a_page_waits_for_all_answers_and_never_goes_back():
    run("""const app = connect({ url: "ws://scripted" }), shown = [];
        for (const at of [0, 1]) app.Room(`${at}`).live("count", {}, count => { shown[at] = count; });
        await welcome();
        answer(1, 10, 5);
        answer(2, 10, 5);
        socket.onclose();
        await welcome();
        answer(1, 20, 6);
        assert.deepEqual(shown, [5, 5]);
        answer(2, 20, 4);
        assert.deepEqual(shown, [6, 4]);

        socket.onclose();
        await welcome();  // This web server lags.
        answer(1, 15, 7);
        answer(2, 15, 3);
        assert.deepEqual([shown, JSON.parse(socket.sent.at(-1))], [[6, 4], { type: "sync", index: 20 }]);
        tell({ type: "synced", index: 30 });
        assert.deepEqual(shown, [7, 3])""")


@pytest.mark.long
def test_only_a_change_that_needs_no_answer_is_drawn_before_the_first():
    run("""const app = connect({ url: "ws://scripted" }), room = app.Room("new"), shown = [];
        const ask = change => room.ask("open", {}, { optimistic: update => update(room, "count", change) }).catch(() => {});
        room.live("count", {}, count => shown.push(count), { error: error => shown.push(error.name) });
        const welcomed = welcome();
        for (const change of [count => count + 100, () => 7, count => count + 1]) {
          ask(change);
          await tick();
        }
        assert.deepEqual(shown, [7, 8]);
        await welcomed;
        answer(1, 10, 0, FORBIDDEN);  // The guard sees no actor yet.
        assert.deepEqual(shown, [7, 8]);
        app.close();
        await tick();
        assert.deepEqual(shown, [7, 8, null, "Forbidden"])""")


@pytest.mark.long
def test_a_guard_without_a_verdict_clears_nothing_and_says_nothing_about_access():
    run("""const app = connect({ url: "ws://scripted" }), shown = [], UNAVAILABLE = 503;
        const options = { error: error => shown.push(error.name), access: isAllowed => shown.push(isAllowed) };
        app.Room("a").live("count", {}, count => shown.push(count), options);
        await welcome();
        answer(1, 10, 0, UNAVAILABLE);
        answer(1, 11, 5);
        answer(1, 12, 0, UNAVAILABLE);
        assert.deepEqual(shown.splice(0), ["Unavailable", true, 5, "Unavailable"]);
        answer(1, 13, 0, FORBIDDEN);
        assert.deepEqual(shown, [null, false])""")


@pytest.mark.campaign
@pytest.mark.parametrize("ending", ["app.close()", "app.renew()"])
def test_a_supplied_answer_ends_with_its_command_or_its_login(ending):
    run(f"""const app = connect({{ url: "ws://scripted" }}), room = app.Room("new"), shown = [];
        await welcome();
        room.ask("open", {{}}, {{ optimistic: update => update(room, "count", () => 7) }}).catch(() => {{}});
        await tick();
        room.live("count", {{}}, count => shown.push(count));
        await tick();
        {ending};
        room.live("count", {{}}, count => shown.push(count), {{ error() {{}} }});
        await tick();
        assert.deepEqual(shown, [7, null])""")


@pytest.mark.campaign
@pytest.mark.parametrize("ending", ["app.renew()", "answer(1, 10, 0, FORBIDDEN)"])
def test_a_kept_answer_is_erased_with_the_login_or_the_access(ending):
    run(f"""const app = connect({{ url: "ws://scripted" }}), shown = [];
        app.Room("a").live("count", {{}}, count => shown.push(count), {{ keepPrevious: true, error() {{}} }});
        await welcome();
        assert.deepEqual(shown, []);
        {ending};
        assert.deepEqual(shown, [null])""")


@pytest.mark.campaign
def test_unchanged_parts_stay_the_same_objects():
    run("""const old = { cards: [1, 2, 3].map(id => ({ id, tags: new Set([id]) })), by: new Map([["a", [1]], ["b", [2]]]) };
        const fresh = clone(old);
        fresh.cards.reverse()[1].id = 9;
        fresh.by.get("b").push(3);
        const expected = clone(fresh), kept = reuse(old, fresh);
        assert.deepEqual(kept, expected);
        assert(kept.cards[0] === old.cards[2] && kept.cards[1].tags === old.cards[1].tags && kept.by.get("a") === old.by.get("a"))""")


@pytest.mark.campaign
def test_what_a_page_has_done_to_an_answer_does_not_reach_the_next():
    run("""const old = [{ id: 1 }, { id: 2 }], fresh = clone(old);
        old.reverse()[0].list = old;
        assert.deepEqual(reuse(old, fresh), [{ id: 1 }, { id: 2 }])""")
