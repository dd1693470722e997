"""The tools on a log with typed fields, timers and effects (samples/rental_log.py)."""

import json

import pytest
from processes.command import NO_BYTECODE, leftfold
from samples.rental_log import KEYS, write_rentals

pytestmark = pytest.mark.campaign


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return write_rentals(tmp_path_factory.mktemp("rentals"))


def run(command, directory, *arguments, code=0, sources="second"):
    cwd = directory.parent / sources
    result = leftfold(command, "--dir", directory, *arguments, cwd=cwd, variables=NO_BYTECODE)
    assert result.returncode == code, result.stderr
    return result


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
