"""Work that cannot be counted shows how long it has run."""

import re
import threading

from leftfold.tools.terminal import progress_bar


def test_a_long_wait_is_shown_until_it_ends(monkeypatch):
    lines, shown = [], threading.Semaphore(0)
    monkeypatch.setattr(progress_bar, "WAITING_INTERVAL_S", 0.001)
    monkeypatch.setattr("sys.stderr.isatty", lambda: False)
    monkeypatch.setattr("builtins.print", lambda text, **_: (lines.append(text), shown.release()))

    with progress_bar.waiting("loading"):
        assert shown.acquire(timeout=60) and shown.acquire(timeout=60)

    assert all(re.fullmatch(r"loading: \d+ s so far", line) for line in lines)
    assert "waiting" not in [thread.name for thread in threading.enumerate()]


def test_a_short_wait_shows_nothing(capsys):
    with progress_bar.waiting("loading"):
        pass

    assert capsys.readouterr() == ("", "")
