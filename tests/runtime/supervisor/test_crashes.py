"""If the same command crashes logic three times, the replica is parked."""

from pathlib import Path

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.supervisor import crash_counter as crashes

PLACE = {"index": 12, "ordinal": 3, "message": 201}


def test_three_deaths_at_one_place_park_the_replica(tmp_path: Path) -> None:
    """The sentence names the place and both remedies; the next start is refused with it."""
    assert crashes.count(tmp_path, PLACE) is None
    assert crashes.count(tmp_path, PLACE) is None
    sentence = crashes.count(tmp_path, PLACE)

    assert sentence is not None
    assert "12.3" in sentence and "--skip 12.3" in sentence and "--retry" in sentence
    with pytest.raises(OperatorError, match=r"12\.3"):
        crashes.refuse_if_parked(tmp_path)


def test_deaths_at_different_places_do_not_add_up(tmp_path: Path) -> None:
    """A replica that is killed at different commands is not parked."""
    for index in range(6):
        assert crashes.count(tmp_path, PLACE | {"index": index}) is None


def test_a_replay_that_gets_past_the_place_clears_the_count(tmp_path: Path) -> None:
    """A command that was replayed without a crash is not the cause."""
    crashes.count(tmp_path, PLACE)
    crashes.count(tmp_path, PLACE)
    crashes.note_ready(tmp_path, 12)

    assert crashes.count(tmp_path, PLACE) is None


def test_being_ready_before_the_place_keeps_the_count(tmp_path: Path) -> None:
    """A member may be ready before it hears that the entry is committed."""
    for _ in range(2):
        crashes.count(tmp_path, PLACE)
        crashes.note_ready(tmp_path, 11)

    assert crashes.count(tmp_path, PLACE) is not None


def test_an_entry_that_changes_the_build_is_not_called_a_command(tmp_path: Path) -> None:
    """No handler can be mended: the old code leaves the entry out."""
    for _ in range(3):
        sentence = crashes.count(tmp_path, {"index": 12, "ordinal": 0, "message": 0})

    assert sentence is not None and "handler" not in sentence
    assert "with the old code and --skip 12.0" in sentence and "--retry" in sentence
