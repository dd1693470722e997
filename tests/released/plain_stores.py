"""What the recorder does with the apps of plain actors, and how it reads them (see stores.py)."""

import contextlib
from typing import Any

import library
import msgspec
from library import Book, Desk, Reader
from processes.replica import wait_until

from leftfold import BlockingClient, Rejected
from leftfold.actors import cards

READERS = ("ann", "bob")
TITLES = ("Tides", "Moss", "Clocks", "Salt", "Kites", "Ferns")
PLAYERS = ("ann", "bob", "cy")


def client_for(caller: str, client: BlockingClient) -> BlockingClient:
    """Another client of the same replica, for this caller."""
    return BlockingClient(client.host, client.port, caller=caller)


def run_library(client: BlockingClient) -> None:
    """Lend books until a reader has too many, and leave two schedules and a parked timer."""
    for card, name in enumerate(READERS):
        client.at(Reader, name).enroll(card)
    for number, title in enumerate(TITLES):
        client.at(Book, title).acquire(("east", "west")[number % 2])
    client.at(Book, TITLES[-1]).discard()
    for title in TITLES[:4]:
        with contextlib.suppress(Rejected):  # The last is one too many.
            client.at(Book, title).lend(0)
    client.at(Book, TITLES[1]).lend(1)
    client.at(Reader, "ann").fine([0.1] * 10)  # The sum is 1.0 only from Python 3.12 on.
    client.at(Desk, "front").open()
    wait_until(lambda: client.at(Desk, "front").progress()[0], "a schedule has run")


def read_library(client: BlockingClient) -> dict[str, Any]:
    """The readers' accounts, and what the indexes find."""
    answers: dict[str, Any] = {"most lent": client.query(library.most_lent())}
    for shelf in ("east", "west"):
        answers[shelf] = client.query(library.on_shelf(shelf))
    for name in READERS:
        titles, receipt = client.at(Reader, name).account()
        answers[name] = [sorted(titles), receipt]
    return msgspec.json.decode(msgspec.json.encode(answers))


def play_cards(client: BlockingClient) -> None:
    """Three players play four hands. Who wins depends on the entropy in the log."""
    with contextlib.ExitStack() as stack:
        seats = {
            name: stack.enter_context(client_for(name, client)).at(cards.CardTable, "green")
            for name in PLAYERS
        }
        for seat in seats.values():
            seat.sit()
        for hand in range(4):
            seats["ann"].deal()
            raise_by = 7 * hand
            while turn := seats["ann"].view().turn:
                seats[turn].bet(raise_by)
                raise_by = 0


def read_chips(client: BlockingClient) -> dict[str, Any]:
    """The leaderboard. The table is left out, since a timer deletes it after ten idle minutes."""
    return {"leaderboard": [[name, chips] for name, chips in client.query(cards.leaderboard())]}
