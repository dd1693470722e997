"""A class that mixes dataclasses and attrs would lose fields, so it is refused when it is defined."""

from dataclasses import dataclass

import attrs
import pytest

from leftfold import DefinitionError, Effect, effect, event, message, state


@dataclass
class Order:
    order: int = 0


@dataclass
class Empty: ...


@attrs.define
class Shared:
    order: int = 0


@dataclass
class Derived(Shared):
    reason: str = ""


@pytest.mark.parametrize("base", [Order, Empty])
@pytest.mark.parametrize("decorator", [event, message, state, effect])
def test_a_dataclass_as_a_base_is_refused(decorator, base):
    bases = (base, Effect[None]) if decorator is effect else (base,)
    with pytest.raises(DefinitionError, match=f"fields of the dataclass {base.__name__} are not"):

        @decorator
        class Cancelled(*bases):
            reason: str = ""


def test_so_is_a_dataclass_with_an_attrs_base():
    with pytest.raises(DefinitionError, match="Derived: a dataclass does not inherit"):

        @event
        class Cancelled:
            details: Derived


def test_the_remedy_works():
    @event
    class Cancelled(Shared):
        reason: str = ""

    assert attrs.asdict(Cancelled(1, "late")) == {"order": 1, "reason": "late"}
