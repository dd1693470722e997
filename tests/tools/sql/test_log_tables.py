"""The tables of the log list every step with its real outcome, however it arrived."""

import arrivals
import pytest
from harnesses.sql_in_process import answer_of
from planted import timers
from processes.console_server import save_log
from samples.arrivals_log import NAME, STEPS, arrivals_log

from leftfold.actors.protocol.slot_layout import SKIP_BODY, EntryKind
from leftfold.testing import Folded


@pytest.fixture(scope="module")
def rows(tmp_path_factory):
    directory = save_log(arrivals_log(), NAME, tmp_path_factory.mktemp("arrivals") / "data")
    return lambda statement, **options: answer_of(directory, statement, **options).rows


@pytest.mark.long
def test_every_step_is_listed_and_ours_only_on_request(rows):
    assert rows("select via, message, status from all_commands") == STEPS
    assert rows("select via, message, status from commands") == [
        step for step in STEPS if step[0] != "internal" and step[2] != "DUPLICATE"
    ]


@pytest.mark.campaign
def test_the_steps_that_succeeded_add_up_to_the_state(rows):
    statement = """
        select sum(coalesce(fields.n::int, try_cast(result as int))), any_value(n)
        from commands join Counter using (key)
        where key = 'a' and status = 'OK' and message in ('Counter.add', 'Counter.ring', 'Fetch')
    """

    assert rows(statement) == [(11_111_111, 11_111_111)]


@pytest.mark.campaign
def test_a_failure_has_its_cause_however_it_arrived(rows):
    errors = dict(rows("select status, list(distinct error) from commands group by all"))

    assert errors["OK"] == [None]
    assert errors["REJECTED"] == ["not that"]
    assert sorted(errors["BAD_REQUEST"]) == ["it is not JSON", "no actor takes 'Counter.steal'"]
    assert errors["FORBIDDEN"] == ["the token may only read"]
    (orphan,) = (error for error in errors["FAILED"] if not error.endswith("KeyError: 'a bug'"))
    assert "the actor that sent it was deleted" in orphan


@pytest.mark.campaign
def test_replies_results_and_callers(rows):
    def column(name, condition):
        return [value for (value,) in rows(f"select {name} from commands where {condition}")]

    assert column("reply", "message = 'Counter.add' and status = 'OK'") == [1, 11, 111, 111_111, 5]
    assert column("caller", "log_index < 9 and message = 'Counter.add'")[:3] == ["ann"] * 3
    assert column("result", "via = 'effect'")[:3] == [1_000_000, -1, -2]
    assert column('result."$type"', "via = 'effect'") == [None, None, None, "GaveUp"]
    assert column("result", "via = 'returned_post'")[0] == {
        "cluster": "other",
        "key": "remote",
        "reason": "not that",
    }


@pytest.mark.long
def test_a_position_between_two_timers_of_an_entry(rows):
    ((index,),) = rows("select min(log_index) from commands where via = 'timer'")
    statement = f"select n, (select count(*) from commands where log_index = {index}) from Counter"

    assert rows(statement, at=f"{index}.0") == [(1_111, 1)]
    assert rows("select n from Counter", at=f"{index}.3") == [(11_111,)]
    assert rows(statement, at=str(index)) == [(111_111, 7)]


@pytest.mark.long
def test_events_keep_their_audience(rows):
    statement = "select audience from events"

    assert rows(statement) == [(None,), (["ann", "ben"],), ([],)]
    assert len(rows(f"{statement} where audience is null or 'ann' in audience")) == 2


@pytest.mark.campaign
def test_posts_are_not_among_the_events_of_the_app(rows):
    assert rows("select distinct message from all_events order by 1") == [("Counted",), ("Post",)]


@pytest.mark.campaign
def test_under_older_rules_a_timer_fails_by_quarantining_its_actor(tmp_path):
    fold = Folded(timers.app, rules=5)
    fold.ask("shop", timers.Cancel(fold.ask("shop", timers.Place("tea")).order))
    fold.advance(seconds=900)
    directory = save_log(fold, "planted.timers:app", tmp_path / "data")

    (row,) = answer_of(directory, "select status, error from commands where via = 'timer'").rows

    assert row[0] == "FAILED" and "KeyError: 7001" in row[1]


@pytest.mark.campaign
def test_a_timer_that_an_operator_skipped(tmp_path):
    fold = Folded(arrivals.app)
    fold.at(arrivals.Counter, "a").later([1, 2])
    fold.advance(seconds=1)
    fold.apply(EntryKind.SKIP, SKIP_BODY.pack(len(fold.log) - 1, 0, 0))
    statement = "select status, n from commands, Counter where via = 'timer' order by ordinal"

    directory = save_log(fold, NAME, tmp_path / "data")

    assert answer_of(directory, statement).rows == [("SKIPPED", 2), ("OK", 2)]
