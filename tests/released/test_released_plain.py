"""Plain actors that a release stored carry on in this one."""

import json
from itertools import islice
from pathlib import Path

import pytest
from library import Acquired, Book, Desk, Lent, Reader
from plain_stores import PLAYERS, TITLES, client_for, play_cards, read_chips, read_library
from processes.replica import wait_until
from stored_cases import releases_and_ends
from stores import HERE, expected_answers, serving, unpack

from leftfold import Rejected
from leftfold.actors.cards import WELCOME_CHIPS
from leftfold.tools.cli import call


@pytest.mark.campaign
@releases_and_ends("library")
def test_a_stored_library_keeps_working(release: str, end: str, tmp_path: Path, capsys) -> None:
    unpack(HERE / release, "library", end, tmp_path / "replica")
    with serving("library", tmp_path / "replica") as (running, client):
        assert read_library(client) == expected_answers(release, "library", end)
        with pytest.raises(Rejected, match="another Reader has this card"):
            client.at(Reader, "cy").enroll(1)
        with pytest.raises(Rejected, match="too many books"):
            client.at(Book, "Kites").lend(0)
        assert client.at(Book, "Kites").lend(1) == "bob"

        with client_for("bob", client) as bob:
            events = islice(bob.events(message=(Acquired, Lent)), len(TITLES) + 2)
            seen = [event.message for event in events]
        assert seen == [*map(Acquired, TITLES), Lent("Moss"), Lent("Kites")], "none of ann's"

        desk = client.at(Desk, "front")
        rounds, books_per_clerk = desk.progress()
        assert books_per_clerk is None
        wait_until(lambda: desk.progress()[0] > rounds, "the schedule runs again")

        parked = ["parked", f"--connect=127.0.0.1:{running.port}", "--json"]
        capsys.readouterr()
        assert call(parked) == 0 and json.loads(capsys.readouterr().out)["total"] == 1
        desk.hire()
        assert call([*parked, "--retry=all"]) == 0
        wait_until(lambda: desk.progress()[1] == len(TITLES) - 1, "the parked timer runs")


@pytest.mark.campaign
@releases_and_ends("cards")
def test_a_stored_card_game_goes_on(release: str, end: str, tmp_path: Path) -> None:
    unpack(HERE / release, "cards", end, tmp_path / "replica")
    with serving("cards", tmp_path / "replica") as (_, client):
        assert read_chips(client) == expected_answers(release, "cards", end)
        play_cards(client)
        chips = dict(read_chips(client)["leaderboard"])
    assert sum(chips.values()) == len(PLAYERS) * WELCOME_CHIPS
