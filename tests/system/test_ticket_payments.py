"""The ticket sale keeps its promises with a real replica and a real worker, when its payments go over
HTTP to a provider that refuses, is down, times out, or charges without answering."""

import json
import threading
from collections import Counter
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from processes.replica import DEADLINE_S, replica, wait_until
from services.external_services import leftfold

from leftfold import BlockingClient
from leftfold.actors.box_office import Order, Show, my_orders, shows
from leftfold.tools.cli import call

pytestmark = pytest.mark.campaign

APP = "leftfold.actors.box_office:app"
SEATS, PRICE_CENTS = 20, 2500
PAYMENTS = """
import json
import os
from http.client import HTTPConnection

from leftfold import runs
from leftfold.actors.box_office import Charge


@runs(Charge)
def charge_card(charge: Charge, key: str) -> bool:
    connection = HTTPConnection("127.0.0.1", int(os.environ["PROVIDER_PORT"]), timeout=1)
    try:
        body = json.dumps({"card": charge.card, "cents": charge.cents})
        connection.request("POST", "/charges", body, {"Idempotency-Key": key})
        status = connection.getresponse().status
    finally:
        connection.close()
    if status not in (200, 402):
        raise ConnectionError(f"the provider answered {status}")
    return status == 200
"""
"""What the guide tells a user to write in the place of the example's payments.py."""


class Provider(ThreadingHTTPServer):
    """A payment provider that charges each idempotency key once. A card's name says what happens to
    the first request for it, and the card "silent" never gets an answer."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), ChargeHandler)
        self.requests = Counter()
        self.charges = {}
        """Maps each key that was charged to its card and its amount."""
        self.closing = threading.Event()


class ChargeHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        charge = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        card, provider = charge["card"], self.server
        provider.requests[card] += 1
        fault = card if provider.requests[card] == 1 or card in ("refused", "silent") else None
        if fault not in ("refused", "unavailable", "stalled"):
            provider.charges.setdefault(self.headers["Idempotency-Key"], (card, charge["cents"]))
        match fault:
            case "refused":
                self.answer(HTTPStatus.PAYMENT_REQUIRED)
            case "unavailable":
                self.answer(HTTPStatus.SERVICE_UNAVAILABLE)
            case "stalled" | "charged and stalled" | "silent":
                provider.closing.wait(DEADLINE_S)
            case "charged and dropped":
                self.close_connection = True
            case _:
                self.answer(HTTPStatus.OK)

    def answer(self, status):
        self.send_response_only(status)
        self.end_headers()


@pytest.fixture
def provider():
    with Provider() as provider:
        threading.Thread(target=provider.serve_forever, args=(0.01,)).start()
        yield provider
        provider.closing.set()
        provider.shutdown()


@pytest.fixture
def sale(provider, tmp_path):
    """Yield a client of an open sale, and the address of its replica, while a worker is running."""
    (tmp_path / "payments.py").write_text(PAYMENTS)
    with (
        replica(tmp_path / "replica", APP) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        client.ask("Gala", Show.open(SEATS, PRICE_CENTS))
        address = f"--connect=127.0.0.1:{running.port}"
        arguments = "work", APP, "payments", address
        port = str(provider.server_port)
        with leftfold(tmp_path / "worker.log", *arguments, cwd=tmp_path, PROVIDER_PORT=port):
            yield client, address


def pay_with(client, card):
    """Buy one seat. The buyer and the order are named after the card."""
    client.ask(card, Order.hold("Gala", 1), caller=card)
    client.ask(card, Order.pay(card), caller=card)


def status_of(client, card):
    (order,) = client.query(my_orders(), caller=card)
    return order.status


def free_seats(client):
    (show,) = client.query(shows())
    return show.free


def test_each_order_is_charged_once_whatever_happens_to_its_first_request(sale, provider):
    client, _ = sale
    accepted = ["good", "unavailable", "stalled", "charged and stalled", "charged and dropped"]
    cards = [*accepted, "refused"]
    for card in cards:
        pay_with(client, card)

    wait_until(lambda: all(status_of(client, card) != "paying" for card in cards), "all results")
    assert [status_of(client, card) for card in cards] == ["paid"] * len(accepted) + ["declined"]
    assert sorted(provider.charges.values()) == [(card, PRICE_CENTS) for card in sorted(accepted)]
    assert all(provider.requests[card] > 1 for card in accepted[1:])
    assert free_seats(client) == SEATS - len(accepted)


def test_a_buyer_who_was_charged_without_any_answer_keeps_the_seat(sale, provider):
    client, address = sale
    pay_with(client, "silent")
    wait_until(lambda: provider.requests["silent"] > 1, "the payment is tried again")
    ((key, charge),) = provider.charges.items()

    assert call(["effects", address, "--give-up", key]) == 0
    wait_until(lambda: status_of(client, "silent") == "in doubt", "the order hears of it")
    assert free_seats(client) == SEATS - 1

    client.ask("silent", Order.settle(True))
    assert (status_of(client, "silent"), charge) == ("paid", ("silent", PRICE_CENTS))
    assert (len(provider.charges), free_seats(client)) == (1, SEATS - 1)
