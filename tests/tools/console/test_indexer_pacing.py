"""The indexer gives way to a replica that is starting, but not for long."""

import json
from types import SimpleNamespace

import pytest

from leftfold.tools.console import indexer


@pytest.mark.parametrize(
    ("start_s", "waited_s"), [(None, 0), (0, 0), (1, 1), (60, indexer.START_WAIT_S_MAX)]
)
def test_it_waits_for_a_start_up_to_a_limit(tmp_path, monkeypatch, start_s, waited_s):
    now_s = 0

    def advance(seconds):
        nonlocal now_s
        now_s += seconds
        if start_s is not None:
            state = "starting" if now_s < start_s else "ready"
            (tmp_path / "replica.json").write_text(json.dumps({"state": state}))

    advance(0)
    monkeypatch.setattr(indexer, "time", SimpleNamespace(monotonic=lambda: now_s, sleep=advance))

    indexer._wait_while_starting(tmp_path)

    assert now_s == waited_s
