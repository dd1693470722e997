"""With --json, the indexing progress is an event, which `leftfold dev` does not print."""

import time

import pytest

from leftfold.tools.replicas.sidecar import parse_event
from leftfold.tools.terminal.progress_bar import ProgressBar


def test_progress_is_an_event_for_a_parent_process(capsys: pytest.CaptureFixture[str]) -> None:
    bar = ProgressBar("indexing", 10, "entries", as_json=True)
    bar.started_s, bar.next_s = time.monotonic() - 1, 0
    bar.advance(3)
    event, fields = parse_event(capsys.readouterr().err)

    assert (event, fields["done"], fields["total"]) == ("progress", 3, 10)
