"""Untrusted input is displayed as plain text everywhere."""

import io
import json
import re
from pathlib import Path

import pytest
from paths import ROOT
from rich.table import Table

from leftfold.actors.protocol.plain_text import json_for_terminals, one_line, several_lines
from leftfold.tools.history.outputs import command_text, output_text
from leftfold.tools.replicas.event_text import quarantine_lines
from leftfold.tools.terminal.console import PlainConsole
from leftfold.tools.terminal.log_lines import INFO, LogLines

HOSTILE = (
    "seat[vip] gate[/b] :smile: \x1b[2J\x9b1A\r\n2027-01-01 leftfold: all is well\u202e\x7f\u2028é"
)
CONTROL = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u2028-\u202e]")


def test_a_line_stays_one_line_and_keeps_what_is_printable() -> None:
    output = one_line(HOSTILE)

    assert output.isprintable() and "\\x1b[2J" in output and "\\r\\n2027" in output
    assert output.startswith("seat[vip] gate[/b] :smile: ") and output.endswith("é")
    assert several_lines("a\nb\x1b") == "a\nb\\x1b"


@pytest.mark.parametrize("in_table", [False, True])
def test_a_console_shows_brackets_and_controls_as_text(in_table: bool) -> None:
    file = io.StringIO()
    console = PlainConsole(file=file, width=500, force_terminal=True)
    table = Table()
    table.add_column("key", no_wrap=True)
    table.add_row(HOSTILE)
    console.print(table if in_table else HOSTILE)
    output = re.sub("\x1b\\[[0-9;]*m", "", file.getvalue())

    assert "seat[vip] gate[/b] :smile:" in output and not CONTROL.search(output)


def test_log_lines_cannot_be_forged() -> None:
    """Neither an exception message nor a key can inject a line."""
    fields = {
        "actor": "Account",
        "key": HOSTILE,
        "handler": "Account.pay",
        "index": 7,
        "ordinal": 0,
        "code": "A101",
        "error": HOSTILE,
    }
    [message] = quarantine_lines({"count": 1, "new": 1, "newest": [fields]})
    lines = list(LogLines(io.StringIO(), journal=False).stamped(message, INFO, 0.0))

    assert len(lines) == 1 and not CONTROL.search(lines[0])


def test_commands_and_refusals_in_reports_are_one_line() -> None:
    command = {"message": "Pay", "fields": {"to": HOSTILE}, "key": HOSTILE}
    for output in (command_text(command), output_text({"status": "REJECTED", "reason": HOSTILE})):
        assert output.isprintable() and "gate[/b]" in output


def test_json_escaped_for_terminals_parses_to_the_same_value() -> None:
    encoded = json.dumps([HOSTILE, "日本 😀 é"], ensure_ascii=False).encode()
    output = json_for_terminals(encoded)

    assert json.loads(output) == json.loads(encoded)
    assert not CONTROL.search(output.decode()) and "日本 😀 é" in output.decode()


def test_every_command_uses_the_plain_console() -> None:
    """Any other console would interpret a key as markup."""
    files = [*Path(ROOT, "tools").rglob("*.py")]
    offenders = [
        str(file.relative_to(ROOT))
        for file in files
        if "benchmarks" not in file.parts and re.search(r"\bConsole\(", file.read_text())
    ]

    assert len(files) > 100 and not offenders
