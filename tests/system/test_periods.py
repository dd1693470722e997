"""Every long-lived party works at the first try after the periods of docs/reference/periods.md, with
default settings, and none prints a false warning."""

import platform
import re
import time

import pytest
from apps.all_parties import Motor, Tally
from left_alone.deployment import DAY_S, deployed
from left_alone.uses import ask, use_all

from leftfold import BlockingClient
from leftfold.actors.limits import Limits

pytestmark = [
    pytest.mark.campaign,
    pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the moved clock is for glibc"),
]

NIGHT_S = 2 * 3_600
WEEK_S = 8 * DAY_S
PERIODS_S = (NIGHT_S, 2 * DAY_S, WEEK_S, 35 * DAY_S, 400 * DAY_S)
"""Each outlasts more of the periods than the one before."""
GRACE_S = 10
OUTAGE = re.compile("Waiting for the cluster|No replica has served|are served again")
EXPIRED_LOGIN = re.compile("Refused a login from .*: it has expired")
"""After a suspension, a page's token may be rechecked before it is renewed."""


def quiet(deployment, seconds):
    deployment.advance(seconds)


def paused(deployment, seconds):
    with deployment.clients.paused():
        deployment.advance(seconds)


def suspended(deployment, seconds):
    with deployment.clients.paused():
        deployment.servers.advance(seconds)
        deployment.clients.advance(seconds, is_suspended=True)


def forgotten_by_a_nat(deployment, seconds):
    with deployment.clients.paused():
        deployment.nat.forget()
        deployment.advance(seconds)


def down(deployment, seconds):
    deployment.stop_replicas()
    deployment.advance(seconds)
    deployment.start_replicas()


def check(deployment, spend, seconds):
    """Spend the time in this way, and then use each party."""
    spend(deployment, seconds)
    failures, warnings = use_all(deployment), deployment.new_warnings()
    expected = {down: OUTAGE, suspended: EXPIRED_LOGIN}.get(spend)
    false_warnings = [line for line in warnings if not (expected and expected.search(line))]
    assert (failures, false_warnings) == ({}, []), f"after {seconds} s {spend.__name__}"


def check_that_pages_stay(deployment):
    """No leave command is under way: the grace period passes, in real time, without one."""
    end_s = time.monotonic() + GRACE_S + 2
    with BlockingClient.connect(deployment.address("east")) as client:
        while time.monotonic() < end_s:
            assert all(client.query(page, Tally.visitor())[1] for page in ("guest", "user"))
            time.sleep(0.1)


@pytest.fixture
def deployment(tmp_path):
    with deployed(tmp_path) as deployment:
        check(deployment, quiet, 0)
        yield deployment


@pytest.mark.long
def test_a_night_a_forgotten_connection_and_a_week_without_the_cluster(deployment):
    check(deployment, quiet, NIGHT_S)
    check(deployment, forgotten_by_a_nat, NIGHT_S)
    check(deployment, down, WEEK_S)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("spend", [quiet, paused, suspended, forgotten_by_a_nat, down])
def test_each_party_outlasts_each_period(deployment, spend):
    for seconds in PERIODS_S:
        check(deployment, spend, seconds)
    check_that_pages_stay(deployment)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_each_party_outlasts_the_retained_events(deployment):
    for _ in range(Limits().events_kept_max // 1_000 + 10):
        ask(deployment, "motor", Motor.hum(1_000))
    check_that_pages_stay(deployment)
    check(deployment, down, WEEK_S)
