"""The script's outbox against a model of browser and web server, and its copies of values."""

import json
import subprocess
from pathlib import Path

import pytest
from campaign_length import rounds

from leftfold.runtime.client.session_states import TRANSITIONS, State, Trigger
from leftfold.runtime.web.script import FOLDER

MODEL = Path(__file__).with_name("outbox_model.mjs")


def node(*arguments):
    done = subprocess.run(["node", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.long
@pytest.mark.parametrize("count", [25, pytest.param(rounds(1_000), marks=pytest.mark.campaign)])
def test_each_call_runs_once_as_its_user_or_is_reported(count):
    outcomes = node(MODEL, FOLDER, "0", str(count))

    assert {"ran", "resumed ran", "CallerChanged", "resumed CallerChanged"} <= outcomes.keys()


@pytest.mark.campaign
def test_a_page_has_the_states_and_transitions_of_a_python_client():
    script = f"import {{ TRANSITIONS }} from {json.dumps(str(FOLDER / 'leftfold-session.js'))};"
    table = node("--input-type=module", "-e", script + "console.log(JSON.stringify(TRANSITIONS));")

    assert "OPEN" in table
    for state, row in table.items():
        assert row == {name: TRANSITIONS[State[state]][Trigger[name]].name for name in row}


def with_values(body):
    script = f"import * as values from {json.dumps(str(FOLDER / 'leftfold-values.js'))};"
    return node("--input-type=module", "-e", script + body)


@pytest.mark.campaign
def test_a_stored_copy_encodes_like_the_original():
    original, copy = with_values("""
        const types = { text: "str", numbers: ["list", "float"], big: "int", raw: "bytes", at: "datetime",
          tags: ["set", "str"], by: ["dict", "int", ["union", "None", "bool"]], inherited: "str", absent: "str" };
        const fields = Object.entries(types).map(([name, type]) => [name, type, name === "absent"]);
        class Form {  // As frameworks make them.
          get inherited() { return "from a getter"; }
          get unused() { throw new Error("not ready"); }
          get itself() { return this; }
        }
        const form = new Proxy(Object.assign(new Form(), { text: "é", numbers: [-0, NaN, -Infinity, 0.1], big: 2n ** 70n,
          raw: new Uint8Array([0, 255]), at: new Date(5), tags: new Set("ab"), by: new Map([[1, null], [2, true]]) }), {});
        const encoded = value => {
          const out = new values.Writer();
          values.writeFields(out, fields, value, "Form", {});
          return values.hex(out.done());
        };
        const before = encoded(form), stored = JSON.stringify(values.pack(form));
        form.numbers.length = 0;
        console.log(JSON.stringify([before, encoded(values.unpack(JSON.parse(stored)))]));""")

    assert copy == original
    assert b"from a getter".hex() in copy


@pytest.mark.campaign
def test_half_an_emoji_is_named_with_its_place_and_a_remedy():
    messages = with_values("""
        const text = "ok 🌍".slice(0, 4), write = type => values.writeFields(new values.Writer(), [["text", type]], { text }, "say", {});
        const calls = [() => write("str"), () => write(["union", "None", "str"]), () => values.encodeKey("str", text, "Room")];
        console.log(JSON.stringify(calls.map(call => { try { call(); } catch (error) { return String(error); } })));""")

    for message, where in zip(messages, ("say.text", "say.text", "the key of Room"), strict=True):
        assert message.startswith(f"TypeError: {where} has half of a character")
        assert "at index 3" in message and "toWellFormed" in message
