"""An app's JSON lines stay JSON in a replica's output."""

import json
from pathlib import Path

import pytest

from leftfold.runtime.protocol.log_line import TEXT_MAX, fitted
from leftfold.tools.commands.parts.run_display import Display
from leftfold.tools.replicas.sidecar import parse_event
from leftfold.tools.replicas.web_sidecar import web_sidecar


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('{"event": "ready"}', {"event": "ready"}),
        ('{"name": "é\x9b\u2028"}', {"name": "é\x9b\u2028"}),
        ('[replay] {"n": 1}', {"n": 1, "leftfold_replay": True}),
    ],
)
def test_an_object_can_be_parsed_in_both_modes(line, expected, capsys):
    display, fields = Display(Path("data")), {"process": "logic", "line": line}
    display.observe("output", fields, 0)
    display.print_json("output", fields, 0)
    printed = capsys.readouterr()
    assert json.loads(printed.err) == expected and printed.err.isascii()
    record = json.loads(printed.out)
    assert (record["event"], record["line"], record["json"]) == ("output", line, expected)


@pytest.mark.parametrize("line", ["{'a': 1}", "[1]", '{"a": NaN}', '{"a":' * 100_000], ids=len)
def test_other_lines_keep_their_prefix(line, capsys):
    Display(Path("data")).observe("output", {"process": "logic", "line": line}, 0)
    assert capsys.readouterr().err == f"1970-01-01T00:00:00.000Z logic: {line}\n"


def test_a_long_record_is_cut_only_if_it_is_not_json():
    text = json.dumps({"stack": "x" * TEXT_MAX})
    assert fitted(text) == text and len(fitted(f"ERROR {text}")) == TEXT_MAX


@pytest.mark.parametrize("line", ['{"event": "login", "user": "ann"}', '{"message": "login"}'])
def test_the_lines_of_a_login_function_are_passed_on(line):
    events = []
    sidecar = web_sidecar("shop:app", "", 0, lambda *event: events.append(event))
    sidecar.on_event(*parse_event(line))
    assert events == [("output", {"process": "web", "line": line})]
