"""The blocking client, which the simulator lacks, tells the truth about an overloaded replica."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from processes.replica import replica
from turnstile import Turnstile

from leftfold import BlockingClient, ClientError, Overloaded, Unknown

pytestmark = pytest.mark.campaign


def as_list(client):
    return client.ask_many((("gate", Turnstile.admit(n)) for n in range(5000)), deadline_s=3)


def in_threads(client):
    def admit(visitor):
        try:
            return client.ask("gate", Turnstile.admit(visitor), deadline_s=2)
        except ClientError as error:
            return error

    with ThreadPoolExecutor(300) as threads:
        return list(threads.map(admit, range(300)))


def has_run(client, outcome):
    try:
        return (client.resolve(outcome) if isinstance(outcome, Unknown) else outcome) is None
    except Overloaded:
        return False


@pytest.mark.later_cases_long
@pytest.mark.parametrize("send", [as_list, in_threads])
def test_exactly_the_commands_that_were_not_given_up_have_run(tmp_path, send):
    with (
        replica(tmp_path / "data", "turnstile:app") as running,
        BlockingClient("127.0.0.1", running.port, deadline_s=120) as client,
    ):
        client.ask("gate", Turnstile.admit(-1))
        outcomes = send(client)
        assert any(isinstance(outcome, Overloaded) for outcome in outcomes)
        ran = [visitor for visitor, outcome in enumerate(outcomes) if has_run(client, outcome)]
        client.ask("gate", Turnstile.admit(-2))
        assert sorted(client.query("gate", Turnstile.visitors())) == [-2, -1, *ran]
