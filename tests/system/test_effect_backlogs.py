"""Effects that wait and are given up on a real replica, as its operator sees them."""

import json

import pytest
from browsers.chromium import browser
from neighbors import Team
from processes.command import leftfold
from processes.console_server import console
from processes.replica import replica, wait_until
from unheard import User

from leftfold import BlockingClient
from leftfold.actors.system_messages.system_requests import NO_KEY, FailEffect
from leftfold.tools.console.live import Live
from leftfold.tools.metrics.prometheus import Collector

pytestmark = pytest.mark.campaign
MAILS = 1_201
"""More than a page."""


def metric(directory, name):
    samples = (each for family in Collector(directory).collect() for each in family.samples)
    return next(
        (s.value for s in samples if (s.name, s.labels) == (name, {"effect": "Mail"})), None
    )


@pytest.mark.long
def test_a_class_is_given_up_retried_and_discarded(tmp_path):
    def effects(*options, code=0):
        result = leftfold("effects", "--dir", directory, *options)
        assert result.returncode == code, result.stdout + result.stderr
        return result.stdout + result.stderr if code else result.stdout

    def give_up_all():
        changed = json.loads(effects("--give-up", "all", "--class", "Mail", "--json"))["given_up"]
        wait_until(lambda: metric(directory, "leftfold_effects_kept") == MAILS, "all are kept")
        return changed

    directory = tmp_path / "data"
    with replica(directory, "unheard:app") as running:
        with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
            first, *_ = client.ask_many((f"u{n}", User.mail()) for n in range(MAILS))
            client.at(User, "u0").text()
            wait_until(lambda: metric(directory, "leftfold_effects_pending") == MAILS, "a report")
            assert "Mail: 1,201 pending, the oldest for" in leftfold("status", directory).stdout
            assert "Choose from: Charge, Mail, Text." in effects("--give-up", "all", code=1)

            assert give_up_all() == MAILS
            wait_until(lambda: "effects were given up" in running.output(), "the warning")
            assert "1,201 given-up effects kept" in leftfold("status", directory).stdout
            client.at(User, "u0").leave()

        listed = json.loads(effects("--json", "--limit", "2"))
        assert listed["given_up_total"] == MAILS and listed["given_up"][0]["key"] == first
        assert "say with --limit" in effects("--given-up", code=1)
        assert (
            effects("--given-up", "--limit=5").count("cannot be retried: its actor was deleted")
            == 1
        )
        assert "its actor was deleted" in effects("--retry", first, code=1)
        assert "may already have run" in effects("--retry", listed["given_up"][1]["key"])
        retried = effects("--retry", "all", "--class", "Mail", "--given-up", code=1)
        assert "1,199 Mail effects will be retried" in retried and "1 cannot be" in retried
        wait_until(lambda: metric(directory, "leftfold_effects_kept") == 1, "the next report")

        assert give_up_all() == MAILS - 1
        assert metric(directory, "leftfold_effects_given_up_total") == 2 * MAILS - 1
        assert "Discarded 1,201 Mail effects." in effects("--discard", "all", "--class", "Mail")
        assert effects() == "No effects are pending.\n"


@pytest.mark.long
def test_an_operator_sees_a_pause_and_ends_it(tmp_path):
    def effects(*options):
        return leftfold("effects", "--dir", directory, *options).stdout

    def live_lines():
        return "".join(Live(directory).report()["effects"])

    directory = tmp_path / "data"
    with replica(directory, "neighbors:app") as running:
        with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
            key, _ = client.at(Team, "acme").mail(2)
            client.ask(NO_KEY, FailEffect(key, 1, "429", 0, False, "group", 300 * 10**9))

        assert effects().count("waits for a pause of its group, until 2") == 2
        wait_until(lambda: "Mail: 2 held back by 1 pause" in live_lines(), "the console shows it")
        effects("--retry", key)
        assert effects().count("waits for a worker") == 2


def test_an_operator_learns_of_the_header_that_tells_recipients_apart(tmp_path):
    directory, url = tmp_path / "data", "https://chat.test/send"
    with replica(directory, "neighbors:app") as running:
        with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
            key, _ = client.at(Team, "acme").call(url, {"X-Recipient": "ann"}, 2)
            client.at(Team, "acme").call(url, {"X-Recipient": "bob"})
            client.ask(NO_KEY, FailEffect(key, 1, "429", 0, False, "url", 300 * 10**9))
        listing = leftfold("effects", "--dir", directory).stdout

    assert listing.count("waits for a pause of its URL") == 2
    assert listing.count("waits for a worker") == listing.count("X-Recipient") == 1


@pytest.mark.long
def test_the_console_shows_why_effects_wait(tmp_path):
    with replica(tmp_path / "data", "neighbors:app") as running:
        with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
            key, _ = client.at(Team, "acme").mail(2)
            client.ask(NO_KEY, FailEffect(key, 1, "429", 0, False, "group", 300 * 10**9))
            for team in "ab":
                client.at(Team, team).text(100)

        with console(tmp_path / "data") as server, browser() as tabs:
            page = tabs.open()
            page.go(server.url)
            page.wait(
                "document.querySelector('nav [data-tab=live]')?.click() ?? live.children.length"
            )
            for line in "2 held back by 1 pause", "2 groups take turns", "at 20 a second":
                page.wait(f"live.innerText.includes({line!r})")
            assert not page.errors
