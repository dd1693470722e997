"""The generated pages of the manual are current, and the site lists every page."""

import re

import pytest
from paths import ROOT

from leftfold.actors import limits
from leftfold.actors.codec.parser_limits import INTEGER_DIGITS_MAX
from leftfold.raft.membership import MEMBERS_MAX
from leftfold.runtime.replica.config import TransportLimits
from leftfold.tools.api_reference import stub
from leftfold.tools.reference import pages


@pytest.mark.campaign
def test_the_reference_is_not_stale():
    for name, text in pages().items():
        assert (ROOT / "docs" / name).read_text() == text, "run `make docs`"
    assert (ROOT / "runtime/public/__init__.pyi").read_text() == stub(), "run `make docs`"


def constant_in_c(header, name):
    return int(re.search(rf"\b{name} = (\d+)", (ROOT / "actors" / header).read_text())[1])


def test_the_page_of_limits_has_the_values_of_the_source():
    replicated = limits.Limits()
    expected = {
        "A message": f"{limits.enlarged(replicated).message_bytes_max >> 10} KiB",
        "Outputs of one": f"{limits.LARGE_OUTPUTS_BYTES_MAX >> 20} MiB",
        "Replies above": f"{limits.LARGE_REPLIES_BYTES_MAX >> 20} MiB",
        "The answer": f"{limits.ANSWER_BYTES_MAX >> 20} MiB",
        "A key": f"{replicated.key_bytes_max:,} bytes",
        "Sends, events": f"{replicated.outputs_per_command_max:,}",
        "Nested sends": replicated.send_depth_max,
        "Nested calls": constant_in_c("machine/transaction.h", "CALL_DEPTH_MAX"),
        "Changes": f"{constant_in_c('transaction/undo_log.h', 'CHANGES_MAX'):,}",
        "Digits": f"{INTEGER_DIGITS_MAX:,}",
        "The reason": f"{replicated.reason_bytes_max} bytes",
        "Levels of nesting in an": f"{constant_in_c('declared/shape.h', 'DEPTH_MAX'):,}",
        "Actors": f"{replicated.actors_max:,}",
        "Pending timers": f"{replicated.timers_max:,}",
        "Jobs": f"{limits.JOBS_MAX:,}",
        "Events": f"{replicated.events_kept_max:,}, up to {replicated.events_kept_bytes_max >> 20}",
        "Exporters": limits.HOLDS_MAX,
        "Sources": f"{limits.KNOWN_SOURCES_MAX:,}",
        "Returned posts": f"{limits.RETURNS_KEPT_MAX:,}",
        "Connections": f"{TransportLimits().connections_max:,}",
        "Sessions": f"{replicated.sessions_max:,}",
        "Further sessions for workers, streams and operators": f"{limits.SESSIONS_RESERVE:,}",
        "Requests in flight": f"{replicated.session_window:,}",
        "Members": MEMBERS_MAX,
    }
    page = (ROOT / "docs/reference/limits.md").read_text()

    for row, value in expected.items():
        assert re.search(rf"^\| {row}[^|]*\| {value}(?!,?\d)", page, re.MULTILINE), (row, value)


def test_the_site_and_the_contents_list_every_page():
    names = {str(page.relative_to(ROOT).with_suffix("")) for page in ROOT.glob("docs/**/*.md")}

    assert set(re.findall(r"(docs/[\w/-]+)", (ROOT / "docs/index.rst").read_text())) == names
    listed = re.findall(r"\(([\w/-]+)\.md\)", (ROOT / "docs/contents.md").read_text())
    assert {f"docs/{name}" for name in (*listed, "contents")} == names
