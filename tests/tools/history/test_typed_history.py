"""The tools on a log with typed fields, timers and effects (samples/rental_log.py)."""

import json

import pytest
from processes.command import NO_BYTECODE, leftfold
from samples.rental_log import KEYS, SECOND, write_rentals
from samples.upgraded_shop import NAME, write_sources

pytestmark = pytest.mark.campaign


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return write_rentals(tmp_path_factory.mktemp("rentals"))


def run(command, directory, *arguments, code=0, sources="second", typed=""):
    cwd = directory.parent / sources
    result = leftfold(
        command, "--dir", directory, *arguments, cwd=cwd, typed=typed, variables=NO_BYTECODE
    )
    assert result.returncode == code, result.stderr
    return result


@pytest.mark.long
@pytest.mark.parametrize("sources", ["first", "second"])
@pytest.mark.parametrize(
    ("text", "position"),
    [
        (f"Rental['{KEYS[1]}'].price > Decimal('1.5')", (3, 1)),
        (f"Rental[UUID('{KEYS[2]}')].opened > datetime(2020, 1, 1, tzinfo=UTC)", (3, 2)),
        ("any(r.status is Status.HELD and r.spot == Spot(1) for r in Rental.all())", (3, 0)),
        ("any(r.status == Status.DONE for r in Rental.all())", (5, 0)),
        ("any(Paid('r-1') in r.results for r in Rental.all())", (5, 0)),
        ("any(Note('new') == r.note for r in Rental.all())", (5, 0)),
    ],
)
def test_until_names_the_types_of_the_active_build(directory, sources, text, position):
    state = json.loads(run("replay", directory, "--json", "--until", text, sources=sources).stdout)

    assert (state["index"], state["ordinal"]) == position


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("test", "has_hint"),
    [
        ("r.status == 'done'", True),
        ("r.status in ['DONE']", True),
        ("r.status.name == 'done'", False),
    ],
)
def test_an_enum_compared_with_a_string_gets_a_hint(directory, test, has_hint):
    result = run("replay", directory, "--until", f"any({test} for r in Rental.all())", code=1)

    assert ("did you mean Status.DONE?" in result.stderr) == has_hint


@pytest.mark.later_cases_long
@pytest.mark.parametrize("options", [(), ("--pdb",)])
def test_replay_names_the_timers_that_ran(directory, options):
    until = "any(r.is_late for r in Rental.all())"
    output = run("replay", directory, "--until", until, *options, typed="continue\n").stdout

    assert f"handler         Rental.expire on {KEYS[1]}, for the timer Rental.expire()\n" in output
    assert f"then            Rental.expire on {KEYS[2]}, " in output


@pytest.mark.long
def test_replay_names_the_handler_of_an_effects_result(directory):
    gave_up = run("replay", directory, "--invariants").stdout
    paid = run("replay", directory, "--to", "5.0").stdout

    assert (
        f"Rental.charged on {KEYS[2]}, for the effect Charge(amount='3'), with GaveUp(" in gave_up
    )
    assert f"handler         Rental.charged on {KEYS[0]}, " in paid


def test_a_search_for_broken_invariants_exits_with_1_if_it_finds_none_and_with_2_if_it_fails(
    directory,
):
    result = run("replay", directory, "--invariants", "--to", 6, code=1)

    assert "No invariant is broken" in result.stderr
    assert "999" in run("replay", directory, "--invariants", "--to", 999, code=2).stderr


def test_the_log_shows_an_effects_result(directory):
    line = json.loads(run("log", directory, "--type", "FinishEffect").stdout)

    assert line["result"] == {"$type": "Paid", "receipt": "r-1"}
    assert line["fields"]["outcome"].keys() == {"message_id", "version", "body"}


@pytest.mark.long
def test_a_check_shows_an_effects_result(directory):
    source = SECOND.replace("Billed(charge.amount)", "Billed(2 * charge.amount)")
    write_sources(directory.parent / "third", source)

    output = run("upgrade", directory, "--check", NAME, sources="third", code=1).stdout

    assert "result=Paid(receipt='r-1')): was event Billed(amount='1')" in output


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "kind", "rows"),
    [
        ("Charge", "an effect", 2),
        ("Rental.expire", "a timer", 2),
        ("Billed", "an event", 1),
        ("Rental.cost", "a query", None),
        ("Rental.close", "internal", None),
    ],
)
def test_the_log_explains_a_type_that_it_never_holds(directory, name, kind, rows):
    result = run("log", directory, "--type", name)

    assert result.stdout == ""
    assert f"{name} is {kind}," in result.stderr
    if rows is not None:
        statement = result.stderr.split('"')[1]
        assert len(run("sql", directory, statement, "--format=csv").stdout.splitlines()) == 1 + rows


def test_a_command_outside_the_range_needs_no_explanation(directory):
    assert run("log", directory, "--type", "Rental.open", "--from", 4).stderr == ""


@pytest.mark.long
@pytest.mark.parametrize(("position", "number"), [("3.1", 2), ("3", 1)])
def test_trace_takes_a_position(directory, position, number):
    assert json.loads(run("trace", directory, position, "--json").stdout)["request"] == number


@pytest.mark.parametrize(
    ("position", "reason"),
    [("6.0", "For a timer"), ("3.9", "no client's command"), ("99.0", "goes from 1 to 8")],
)
def test_trace_refuses_a_position_without_a_command(directory, position, reason):
    assert reason in run("trace", directory, position, code=1).stderr
