"""The field offsets and constants in /leftfold.js match the frame layouts in Python."""

import re
import struct

import pytest

from leftfold.actors.protocol import slot_layout
from leftfold.runtime.client.errors import FAILURES
from leftfold.runtime.protocol.client_frames import CALLER_BYTES_MAX, KEY_BYTES_MAX
from leftfold.runtime.web.script import FOLDER
from leftfold.runtime.web.wire import browser_protocol

SCRIPT = "".join(file.read_text() for file in FOLDER.glob("leftfold*.js"))
HEAD = ("length", "type", "tag")
LAYOUTS = {
    "HEADER": (slot_layout.HEADER, HEAD),
    "COMMAND": (
        slot_layout.COMMAND,
        (*HEAD, "session", "request", "unanswered", "key_length", "version"),
    ),
    "REPLY": (
        slot_layout.REPLY,
        (*HEAD, "session", "request", "index", "ordinal", "status", "version"),
    ),
    "EVENT": (
        slot_layout.EVENT,
        (*HEAD, "index", "ordinal", "number", "actor", "key_length", "version", "time_ns"),
    ),
    "EVENTS": (browser_protocol.EVENTS_HEAD, (*HEAD, "number", "count")),
}


def constants(name: str) -> dict[str, int]:
    """The numbers in one of the script's tables."""
    (table,) = re.findall(rf"const {name} = \{{(.*?)\}};", SCRIPT, re.MULTILINE | re.DOTALL)
    return {word: int(number) for word, number in re.findall(r"(\w+): (\d+)", table)}


@pytest.mark.parametrize("name", LAYOUTS)
def test_fields_are_where_the_script_reads_them(name: str) -> None:
    layout, fields = LAYOUTS[name]
    formats = re.findall(r"\d*[a-zA-Z]", layout.format)
    offsets = {
        field: struct.calcsize("<" + "".join(formats[:at])) for at, field in enumerate(fields)
    }
    offsets["size"] = layout.size

    in_script = constants(name)
    assert in_script == {field: offsets[field] for field in in_script}


def test_frame_types_and_statuses_match_python() -> None:
    types = {kind.name: kind.value for kind in slot_layout.SlotType}
    types |= {
        name: getattr(browser_protocol, name)
        for name in [
            "LIVE",
            "EVENTS",
            "WILL",
            "CANCEL_WILL",
            "REJECTION",
            "PRESENT",
            "ABSENT",
            "PATCHED",
        ]
    }
    in_script = constants("TYPE")
    (names,) = re.findall(r"^const STATUS = \[(.*?)\];", SCRIPT, re.MULTILINE | re.DOTALL)
    statuses = re.findall(r'"(\w*)"', names)

    assert in_script == {name: types[name] for name in in_script}
    assert len(statuses) == len(slot_layout.Status)
    for status, error in FAILURES.items():
        assert statuses[status] == error.__name__


def test_limits_match_the_web_server() -> None:
    assert f"const KEY_BYTES_MAX = {KEY_BYTES_MAX};" in SCRIPT
    assert f"const CALLER_BYTES_MAX = {CALLER_BYTES_MAX};" in SCRIPT
