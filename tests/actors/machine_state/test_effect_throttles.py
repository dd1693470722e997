"""Pauses settle near a provider's limit. A model of a worker drains an endless backlog for minutes."""

import heapq
import random
from collections import Counter, deque

import pytest

from leftfold.actors.machine_state.effect_groups import WHOLE_CLASS
from leftfold.actors.machine_state.effect_index import EffectIndex
from leftfold.actors.machine_state.effect_throttles import Throttles
from leftfold.actors.machine_state.pending_effects import PendingEffect
from leftfold.actors.protocol.rules import NEWEST, PAUSES_RESUME_NEAR_LIMIT, Rules
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.snapshot.format import decode_pauses

SECOND = 10**9
EFFECT = PendingEffect("key", 7, 0, b"", 0, 0)
SLOTS = 50
NEW, OLD = Rules(NEWEST), Rules(PAUSES_RESUME_NEAR_LIMIT - 1)


# Each provider takes the time of a call, and returns whether it accepts it.


def fixed_window(limit_at):
    calls = Counter()

    def accepts(now_s):
        calls[int(now_s)] += 1
        return calls[int(now_s)] <= limit_at(now_s)

    return accepts


def token_bucket(limit_at):
    tokens, last_s = limit_at(0), 0

    def accepts(now_s):
        nonlocal tokens, last_s
        tokens = min(limit_at(now_s), tokens + (now_s - last_s) * limit_at(now_s))
        last_s, has_token = now_s, tokens >= 1
        tokens -= has_token
        return has_token

    return accepts


def sliding_window(limit_at, span_s=1.0):
    times_s = deque()

    def accepts(now_s):
        while times_s and times_s[0] <= now_s - span_s:
            times_s.popleft()
        if has_room := len(times_s) < limit_at(now_s):
            times_s.append(now_s)
        return has_room

    return accepts


def ten_at_once(latency_s):
    return sliding_window(lambda _: 10, latency_s)


def stray_refusals(share):
    rng = random.Random(2)
    return lambda _: rng.random() >= share


def drain(provider, seconds, *, latency_s=0.05, retry_after_s=1, rules=NEW):
    """The calls that were accepted, and those that were refused, by their second."""
    throttles, rng = Throttles(EffectIndex()), random.Random(1)
    answers, accepted, refused = [], Counter(), Counter()
    now_ns = 0
    while now_ns < seconds * SECOND:
        throttles.pass_time(now_ns)
        while len(answers) < SLOTS and throttles.admit(EFFECT, None, 0, now_ns):
            answer_ns = now_ns + round(latency_s * rng.uniform(0.5, 1.5) * SECOND)
            heapq.heappush(answers, (answer_ns, provider(now_ns / SECOND)))
        step_ns = throttles.next_deadline_ns(now_ns)
        if not answers or (step_ns is not None and step_ns < answers[0][0]):
            now_ns = step_ns + rng.randrange(SECOND // 100)  # A TIME entry is a little late.
            continue
        answer_ns, is_accepted = heapq.heappop(answers)
        now_ns = max(now_ns, answer_ns)
        (accepted if is_accepted else refused)[now_ns // SECOND] += 1
        if not is_accepted:
            throttles.pause(7, WHOLE_CLASS, retry_after_s * SECOND, now_ns, rules)
    return accepted, refused


def assert_near(limit, accepted, refused, seconds):
    accepted, refused = (sum(calls[second] for second in seconds) for calls in (accepted, refused))
    assert accepted >= 0.75 * limit * len(seconds)
    assert refused < 0.15 * (accepted + refused)


@pytest.mark.parametrize("latency_s", [0.02, 0.25])
@pytest.mark.parametrize("kind", [fixed_window, token_bucket, sliding_window])
@pytest.mark.parametrize("limit", [10, 30, 100])
def test_a_backlog_gets_most_of_a_providers_limit(limit, kind, latency_s):
    calls = drain(kind(lambda _: limit), 120, latency_s=latency_s)

    assert_near(limit, *calls, range(120))


def test_it_got_a_third_before_pauses_resume_near_limit():
    accepted, _ = drain(fixed_window(lambda _: 30), 120, rules=OLD)

    assert accepted.total() == pytest.approx(10 * 120, rel=0.1)


@pytest.mark.parametrize("kind", [fixed_window, token_bucket])
@pytest.mark.parametrize(("first", "second"), [(100, 10), (10, 100)])
def test_a_limit_that_changes_tenfold_is_found_within_ten_seconds(first, second, kind):
    calls = drain(kind(lambda now_s: first if now_s < 120 else second), 240)

    assert_near(first, *calls, range(120))
    assert_near(second, *calls, range(130, 140))
    assert_near(second, *calls, range(140, 240))


@pytest.mark.parametrize("latency_s", [0.02, 0.25, 2])
def test_a_provider_that_allows_ten_calls_at_once_is_no_slower_than_with_doubling(latency_s):
    new, old = (
        drain(ten_at_once(latency_s), 120, latency_s=latency_s, rules=rules)[0].total()
        for rules in (NEW, OLD)
    )

    assert new >= old


@pytest.mark.parametrize("share", [0.1, 0.01, 0.001, 0.0002])
def test_stray_refusals_cost_no_more_than_with_doubling(share):
    new, old = (
        drain(stray_refusals(share), 60, latency_s=0.2, rules=rules)[0].total()
        for rules in (NEW, OLD)
    )

    assert new >= 0.99 * old  # The two runs draw different latencies.


def test_a_provider_that_has_begun_to_refuse_everything_soon_gets_one_call_for_each_wait():
    provider = fixed_window(lambda now_s: 100 if now_s < 30 else 0)
    _, refused = drain(provider, 400, retry_after_s=10)

    assert {count for second, count in refused.items() if second > 60} == {1}


def test_an_older_cluster_version_stores_a_pause_as_its_release_did():
    stored = b"\x91\x85\xa7allowed\x01\xaamessage_id\x07\xa4name\xa1/\xa8until_ns\xcew5\x94\x00\xa4used\x01"
    throttles = Throttles(EffectIndex())
    throttles.pause(7, WHOLE_CLASS, SECOND, 0, OLD)
    throttles.pass_time(SECOND)
    throttles.admit(EFFECT, None, 0, SECOND)

    assert encode_body([*throttles.all_pauses()]) == stored
    assert decode_pauses(stored) == [*throttles.all_pauses()]
