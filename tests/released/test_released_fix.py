"""FIX sessions and field types that a release stored carry on in this one."""

from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pytest
from fix_engines.clock import wait_for_open_venue
from fix_engines.peers import SocketPeer
from fix_stores import BOOKINGS, HARBOR, ORDER, VENUE, accepting, read_harbor
from harbor import Berth, TooHeavy
from stored_cases import releases_and_ends
from stores import HERE, expected_answers, serving, unpack

from leftfold.actors.fx.terms import HOURS

pytestmark = pytest.mark.campaign


@releases_and_ends("harbor")
def test_a_stored_harbor_keeps_working(release: str, end: str, tmp_path: Path) -> None:
    unpack(HERE / release, "harbor", end, tmp_path / "replica")
    stored = expected_answers(release, "harbor", end)
    with serving("harbor", tmp_path / "replica") as (_, client):
        assert read_harbor(client) == stored
        with pytest.raises(TooHeavy) as rejected:
            client.at(Berth, ("Kiel", 3)).unload("barge", Decimal("1000.5"))
        assert rejected.value.excess == Decimal("0.5")

        with accepting(HARBOR, client) as port, SocketPeer(port, name="LINE", number=5) as line:
            assert line.log_on()[34] == "5"
            line.send("2", "7=2|16=4|")
            for id in BOOKINGS:
                resent, receipt = line.next(11, 17)
                assert resent == id and receipt in stored["Turku"][0]
            line.send("D", "11=fourth|38=1|")
            assert line.next(34, 11) == ("6", "fourth")


@releases_and_ends("venue")
def test_the_members_of_a_stored_venue_trade_on(release: str, end: str, tmp_path: Path) -> None:
    """The stored trading day may have ended by now, so the members reset their numbers. The harbor,
    whose day never ends, shows that those carry on."""
    wait_for_open_venue()
    unpack(HERE / release, "venue", end, tmp_path / "replica")
    stored = datetime.fromtimestamp((tmp_path / "replica/identity.json").stat().st_mtime, UTC)
    # It had confirmed neither report. A reset discards those of its own day, and gets the others.
    missed = () if HOURS.day(stored) == HOURS.day(datetime.now(UTC)) else ("0", "2")
    with (
        serving("venue", tmp_path / "replica") as (_, client),
        accepting(VENUE, client) as port,
        SocketPeer(port, name="ANN") as ann,
        SocketPeer(port, name="BOB") as bob,
    ):
        for side, member in enumerate((ann, bob), 1):
            assert member.log_on("141=Y|")[34] == "1"
            for status in missed:
                assert member.next(11, 39, 97) == ("first", status, "Y")
            member.send("D", ORDER.format(id="second", side=side))
            assert member.next(11, 39) == ("second", "0")
        assert ann.next(11, 39) == bob.next(11, 39) == ("second", "2")
