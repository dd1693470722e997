"""What a method costs does not depend on how many others its app has."""

import math

import attrs

from leftfold import Actor, App, Folded, command
from leftfold.actors.codec.message_codec import codec_for
from leftfold.actors.machine.warnings import declaration_warnings
from leftfold.actors.message import ID_MAX
from leftfold.runtime.logic import startup


class Till(Actor[str]):
    @command
    def ring(self, item: str, price: float = 1.0, *, _notes: tuple[str, ...] = ()) -> int: ...


def test_the_message_of_a_method_behaves_like_any_attrs_class():
    twin = attrs.make_class("Till.ring", ["item", "price", "_notes"], unsafe_hash=True)
    message = Till.ring("tea", _notes=("hot",))

    assert repr(message) == repr(twin("tea", 1.0, ("hot",)))
    assert message == Till.ring("tea", 1, _notes=("hot",))
    assert message not in (Till.ring("tea"), twin("tea", 1.0, ("hot",)))
    assert Till.ring("tea", math.nan) != Till.ring("tea", math.nan)
    assert len({message, Till.ring("tea", _notes=("hot",)), Till.ring("jam")}) == 2


def test_the_caches_by_class_hold_the_largest_app_and_its_successor():
    assert codec_for.cache_parameters()["maxsize"] >= 2 * ID_MAX


def test_the_entry_that_activates_a_build_does_not_analyze_its_declarations():
    app = App(actors=[Till])
    startup._analyze(app)
    before = declaration_warnings._findings.cache_info()

    Folded(app)

    after = declaration_warnings._findings.cache_info()
    assert after.misses == before.misses
    assert after.hits > before.hits
