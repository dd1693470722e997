"""What a method costs does not depend on how many others its app has."""

import math

import attrs

from leftfold import Actor, command


class Till(Actor[str]):
    @command
    def ring(self, item: str, price: float = 1.0, *, _notes: tuple[str, ...] = ()) -> None: ...


def test_the_message_of_a_method_behaves_like_any_attrs_class():
    twin = attrs.make_class("Till.ring", ["item", "price", "_notes"], unsafe_hash=True)
    message = Till.ring("tea", _notes=("hot",))

    assert repr(message) == repr(twin("tea", 1.0, ("hot",)))
    assert message == Till.ring("tea", 1, _notes=("hot",))
    assert message not in (Till.ring("tea"), twin("tea", 1.0, ("hot",)))
    assert Till.ring("tea", math.nan) != Till.ring("tea", math.nan)
    assert len({message, Till.ring("tea", _notes=("hot",)), Till.ring("jam")}) == 2
