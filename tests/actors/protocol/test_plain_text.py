"""What a stranger chose is plain text wherever leftfold shows it."""

import io
import json
import re
from pathlib import Path

import pytest
from paths import ROOT
from rich.table import Table

from leftfold.actors.protocol.plain_text import json_for_terminals, one_line, several_lines
from leftfold.runtime.logic.quarantine_reports import quarantine_lines
from leftfold.tools.history.outputs import command_text, output_text
from leftfold.tools.terminal.console import PlainConsole
from leftfold.tools.terminal.log_lines import INFO, LogLines

HOSTILE = (
    "seat[vip] gate[/b] :smile: \x1b[2J\x9b1A\r\n2027-01-01 leftfold: all is well\u202e\x7f\u2028é"
)
CONTROL = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u2028-\u202e]")


def test_a_line_stays_one_line_and_keeps_what_is_printable() -> None:
    shown = one_line(HOSTILE)

    assert shown.isprintable() and "\\x1b[2J" in shown and "\\r\\n2027" in shown
    assert shown.startswith("seat[vip] gate[/b] :smile: ") and shown.endswith("é")
    assert several_lines("a\nb\x1b") == "a\nb\\x1b"


@pytest.mark.parametrize("in_table", [False, True])
def test_a_console_shows_brackets_and_controls_as_text(in_table: bool) -> None:
    file = io.StringIO()
    console = PlainConsole(file=file, width=500, force_terminal=True)
    table = Table()
    table.add_column("key", no_wrap=True)
    table.add_row(HOSTILE)
    console.print(table if in_table else HOSTILE)
    shown = re.sub("\x1b\\[[0-9;]*m", "", file.getvalue())

    assert "seat[vip] gate[/b] :smile:" in shown and not CONTROL.search(shown)


def test_no_line_of_a_log_can_be_forged() -> None:
    """Neither by the message of an exception, nor by a key."""
    facts = {
        "actor": "Account",
        "key": HOSTILE,
        "handler": "Account.pay",
        "index": 7,
        "ordinal": 0,
        "code": "A101",
        "error": HOSTILE,
    }
    [sentence] = quarantine_lines({"count": 1, "new": 1, "newest": [facts]})
    lines = list(LogLines(io.StringIO(), journal=False).stamped(sentence, INFO, 0.0))

    assert len(lines) == 1 and not CONTROL.search(lines[0])


def test_commands_and_refusals_in_reports_are_one_line() -> None:
    command = {"message": "Pay", "fields": {"to": HOSTILE}, "key": HOSTILE}
    for shown in (command_text(command), output_text({"status": "REJECTED", "reason": HOSTILE})):
        assert shown.isprintable() and "gate[/b]" in shown


def test_json_for_a_terminal_is_the_same_json() -> None:
    encoded = json.dumps([HOSTILE, "日本 😀 é"], ensure_ascii=False).encode()
    shown = json_for_terminals(encoded)

    assert json.loads(shown) == json.loads(encoded)
    assert not CONTROL.search(shown.decode()) and "日本 😀 é" in shown.decode()


def test_every_command_uses_the_plain_console() -> None:
    """Another one would take a key for markup."""
    files = [*Path(ROOT, "tools").rglob("*.py")]
    found = [
        str(file.relative_to(ROOT))
        for file in files
        if "benchmarks" not in file.parts and re.search(r"\bConsole\(", file.read_text())
    ]

    assert len(files) > 100 and not found
