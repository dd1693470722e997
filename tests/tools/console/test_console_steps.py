"""The console lists every step with its real outcome, and assigns each change to the step that
made it."""

import arrivals
import pytest
from processes.console_server import Refused, console, save_log
from samples.arrivals_log import NAME, STEPS, arrivals_log

from leftfold.actors.machine.recording.change_log import OBSERVED_MAX
from leftfold.actors.system_messages import system_requests as requests
from leftfold.testing import CommandFailed, Folded


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    directory = save_log(arrivals_log(), NAME, tmp_path_factory.mktemp("arrivals") / "data")
    with console(directory) as running:
        assert running.indexed()["steps"] == len(STEPS)
        yield running


def steps(running, **filters):
    return running.api("steps", at=len(STEPS), **filters)["rows"][::-1]


def number_of(*step):
    return STEPS.index(step) + 1


@pytest.mark.long
def test_every_step_is_listed_and_ours_only_on_request(running):
    listed = steps(running, internal=True)

    assert [(row["via"], row["text"].partition("(")[0], row["status"]) for row in listed] == [
        (via, message or "unknown command", status) for via, message, status in STEPS
    ]
    assert steps(running) == [row for row in listed if row["via"] != "internal"]
    failures = [row for row in listed if row["status"] not in ("OK", "DUPLICATE")]
    assert steps(running, failed=True) == failures


def test_moving_by_one_command_passes_over_ours(running):
    before, after = (
        number_of("client", "Counter.later", "OK"),
        number_of("timer", "Counter.ring", "OK"),
    )

    assert running.api("neighbor", step=before, forward=True) == {"step": after}
    assert running.api("neighbor", step=after, forward=False) == {"step": before}
    assert running.api("neighbor", step=before, forward=True, internal=True) == {"step": before + 1}
    assert running.api("neighbor", step=1, forward=False) == {"step": 0}


def test_each_change_leads_to_the_step_that_made_it(running):
    blamed, at = [], len(STEPS)
    while at := (change := running.api("change", at=at, actor="Counter", key="a", path=["n"]))[
        "step"
    ]:
        step = running.api("summary", step=at)
        blamed.insert(0, (step["via"], int(change["text"]) - int(change["was"] or 0)))
        at -= 1

    ways = "client", "idempotency_key", "import", "timer", "timer", "on_leave", "effect", "schedule"
    assert blamed == [(via, 10**digit) for digit, via in enumerate(ways)]


@pytest.mark.campaign
def test_a_step_shows_its_result_and_its_events_audience(running):
    assert running.api("explain", step=number_of("effect", "Fetch", "OK"))["result"] == "1000000"
    first = number_of("client", "Counter.announce", "OK")
    events = [running.api("explain", step=first + offset)["events"][0] for offset in range(3)]
    assert [event["audience"] for event in events] == [None, ["ann", "ben"], []]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("via", ["idempotency_key", "on_leave", "import", "post"])
def test_a_command_is_traced_and_reproduced_however_it_arrived(running, via):
    for status, expected in (("OK", "assert scenario.ask"), ("REJECTED", "raises(Rejected)")):
        step = number_of(via, "Counter.add", status)
        source = running.api("pytest", step=step)["source"]

        assert expected in source and "does not reproduce" not in source
        assert running.api("explain", step=step)["calls"][0]["name"] == "Counter.add"


def test_neither_a_returned_post_nor_a_repeat_is_offered_as_a_test(running):
    with pytest.raises(Refused, match=r"returned post\. Debug the step in place"):
        running.api("pytest", step=number_of("returned_post", "Counter.add", "REJECTED"))
    with pytest.raises(Refused, match="runs no handler"):
        running.api("pytest", step=number_of("idempotency_key", "Counter.add", "DUPLICATE"))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:W202")
def test_a_result_is_reproduced_when_it_runs_again_or_no_worker_reported_it(tmp_path):
    fold = Folded(arrivals.app)
    counter = fold.at(arrivals.Counter, "a")
    counter.fetch()
    fold.finish(fold.effects[0], arrivals.REJECT)
    fold.retry_dropped()
    counter.fetch_and_cancel()
    fold.advance()
    counter.fetch()
    (key,) = fold.machine.state.timers.effects.by_key
    fold.ask_system(requests.LeaseEffect(key))
    fold.ask_system(requests.FailEffect(key, 1, "no route", permanent=True))
    fold.advance()
    counter.fetch()
    with pytest.raises(CommandFailed):
        fold.finish(fold.effects[0], arrivals.FAIL)
    fold.ask_system(requests.RetryParked(None))
    with pytest.raises(CommandFailed):
        fold.advance()

    with console(save_log(fold, NAME, tmp_path / "data")) as running:
        rows = running.api("steps", at=running.indexed()["steps"])["rows"][::-1]
        results = [row["step"] for row in rows if row["via"] == "effect"]
        sources = [running.api("pytest", step=step)["source"] for step in results]

    expected = [
        *["effects[0], -1)"] * 2,
        "gave_up=Cancelled())",
        'gave_up=GaveUp(attempts=1, last_error="no route"))',
        *["effects[0], -2)"] * 2,
    ]
    for source, text in zip(sources, expected, strict=True):
        assert text in source and "does not reproduce" not in source


@pytest.mark.long
def test_a_command_that_changes_more_actors_than_the_machine_reports(tmp_path):
    fold, last = Folded(arrivals.app, strict=False), str(OBSERVED_MAX + 9)
    fold.ask(arrivals.add_to_many(OBSERVED_MAX + 10))
    fold.at(arrivals.Counter, last).add(1)

    with console(save_log(fold, NAME, tmp_path / "data")) as running:
        running.indexed()
        change = running.api("change", at=2, actor="Counter", key=last, path=["n"])

    assert change == {"step": 2, "was": "1", "text": "2"}
