"""A mistake in new code is refused with its line and its remedy, together with all the others."""

import pytest

from leftfold import Actor, App, DefinitionError, Folded, command
from leftfold.actors.checks.notices.refusals import (
    all_at_once,
    listing_mistakes,
    refuse_new_code,
    stop_if_refused,
)
from leftfold.actors.protocol.rules import code_of_a_log


def culprit() -> None: ...


PLACE = f"{__file__}:{culprit.__code__.co_firstlineno}"


def test_a_refusal_names_the_line_and_the_remedy():
    with pytest.raises(DefinitionError) as refused:
        refuse_new_code("It is wrong", "Mend it", at=culprit)
    assert str(refused.value) == f"It is wrong. Mend it ({PLACE})"


def test_the_code_of_a_log_is_spared():
    with listing_mistakes() as mistakes, code_of_a_log():
        refuse_new_code("It is wrong", "Mend it")
    assert mistakes == []


def test_a_class_that_a_handler_defines_is_spared():
    class Maker(Actor[str]):
        @command
        def make(self) -> str:
            refuse_new_code("It is wrong", "Mend it")
            return "made"

    assert Folded(App(actors=[Maker])).at(Maker, "a").make() == "made"


def test_a_mistake_does_not_stop_the_later_checks():
    with pytest.raises(DefinitionError) as refused, all_at_once(with_lines=True):
        refuse_new_code("One", "Mend it", at=culprit)
        stop_if_refused()
        refuse_new_code("Two", "Mend it", at=culprit)
    assert str(refused.value) == f"One. Mend it ({PLACE})\nTwo. Mend it ({PLACE})"


def test_a_tool_gets_each_mistake_once_and_nothing_is_raised():
    with listing_mistakes() as mistakes, all_at_once():
        for problem in ("One", "Two", "One"):
            refuse_new_code(problem, "Mend it", at=culprit)
    assert [(each.problem, str(each.place)) for each in mistakes] == [
        ("One", PLACE),
        ("Two", PLACE),
    ]
