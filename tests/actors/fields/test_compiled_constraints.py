"""The compiled checks give the texts that a plain walk over a random type and value gives."""

import re
from dataclasses import make_dataclass
from decimal import Decimal
from random import Random
from typing import Annotated

import pytest
from annotated_types import Ge, Gt, Le, Lt, MaxLen, MinLen, MultipleOf
from msgspec import inspect
from pydantic import Field

from leftfold.actors.fields.constraints import StateCheck, checker, members, note_for

STEPS = [2, 0.5, Decimal("0.25")]
NUMBERS = [-1, 0, 2, 3, 0.5, 0.75, float("nan"), *map(Decimal, ("0.50", "0.3", "4", "NaN"))]
TEXTS = ["", "a", "12", "12\n", "abc"]


def is_multiple(value, step):
    if isinstance(value, float):
        return abs(value - round(value / step) * step) <= 1e-9
    return value % (Decimal(str(step)) if isinstance(value, Decimal) else step) == 0


ON_NUMBERS = [
    (Gt(0), "be greater than 0", lambda value: value > 0),
    (Ge(Decimal("0.5")), "be at least 0.5", lambda value: value >= Decimal("0.5")),
    (Lt(3), "be less than 3", lambda value: value < 3),
    (Le(2.5), "be at most 2.5", lambda value: value <= 2.5),
    *(
        (MultipleOf(step), f"be a multiple of {step}", lambda it, step=step: is_multiple(it, step))
        for step in STEPS
    ),
]
ON_LENGTHS = [
    (MinLen(1), "have a length of at least 1", lambda value: len(value) >= 1),
    (MaxLen(2), "have a length of at most 2", lambda value: len(value) <= 2),
]
ON_TEXTS = [*ON_LENGTHS, (Field(pattern=r"^\d+$"), r"match ^\d+$", re.compile(r"^\d+\Z").search)]


def first_problem(rules, value):
    for _, demand, holds in rules if value is not None else ():
        try:
            if holds(value):
                continue
        except TypeError, ValueError, ArithmeticError:
            pass
        if isinstance(value, str | list | dict):
            return f" must {demand}, and is a {type(value).__name__} of length {len(value)}"
        return f" must {demand}"
    return None


def constrained(hint, rules):
    notes = tuple(note for note, _, _ in rules)
    return Annotated[(hint, *notes, note_for(notes))] if notes else hint


def draw_scalar(rng):
    cls = rng.choice((int, float, Decimal, str))
    rules = rng.sample(ON_TEXTS if cls is str else ON_NUMBERS, rng.randint(0, 3))

    def draw():
        is_wrong = rng.random() < 0.1
        value = rng.choice(
            [None, *NUMBERS, *TEXTS] if is_wrong else TEXTS if cls is str else NUMBERS
        )
        return value, first_problem(rules, value)

    return constrained(cls, rules), draw


def draw_type(rng, depth):
    """A hint, and a function that draws a value together with its first problem."""
    if depth == 0 or rng.random() < 0.3:
        return draw_scalar(rng)
    (first, draw_first), (second, draw_second) = (draw_type(rng, depth - 1) for _ in range(2))
    record = make_dataclass("Record", [("a", first), ("b", second)])
    hints = {list: list[first], dict: dict[int, first], tuple: tuple[first, second], record: record}
    cls = rng.choice([*hints])
    rules = rng.sample(ON_LENGTHS, rng.randint(0, 2) if cls in (list, dict) else 0)

    def draw():
        parts = [draw_first(), draw_second()]
        if cls in (list, dict):
            parts = [draw_first() for _ in range(rng.randint(0, 3))]
        items = [value for value, _ in parts]
        value = cls(*items) if cls is record else cls(enumerate(items) if cls is dict else items)
        steps = (".a", ".b") if cls is record else ("[0]", "[1]", "[2]")
        inner = (
            step + problem for step, (_, problem) in zip(steps, parts, strict=False) if problem
        )
        return value, first_problem(rules, value) or next(inner, None)

    return constrained(hints[cls], rules), draw


@pytest.mark.parametrize("seed", range(4))
def test_a_message_gets_the_first_problem_at_any_depth(seed):
    rng, problems = Random(seed), []
    for _ in range(30):
        hint, draw = draw_type(rng, 3)
        message = make_dataclass("Message", [("value", hint)])
        check = checker(message) or (lambda _: None)
        for value, problem in (draw() for _ in range(30)):
            assert check(message(value)) == (problem and f".value{problem}"), (hint, value)
            problems.append(problem)

    assert 50 < problems.count(None) < len(problems) - 50


def test_a_write_to_the_state_gets_the_same_problem():
    rng = Random(1)
    for _ in range(100):
        hint, draw = draw_scalar(rng)
        check = StateCheck(members(inspect.type_info(hint)))
        for value, problem in (draw() for _ in range(20)):
            if problem is None:
                check(value, False)
            else:
                with pytest.raises(ValueError, match=re.escape(f"it{problem}")):
                    check(value, False)
    StateCheck.violated = None
