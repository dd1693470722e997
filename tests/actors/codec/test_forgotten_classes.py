"""A message class that C has forgotten makes the same messages, and can be freed."""

import gc
import weakref

from leftfold.actors import _native, message
from leftfold.runtime.builds.passed_builds import free_build


def test_a_forgotten_class_works_as_before_and_is_freed():
    @message(id=1)
    class Paid:
        cents: int
        note: str = ""

    before = Paid(1, "a")
    assert Paid in _native.message_classes()

    for _ in range(2):
        free_build([Paid, int])

    assert Paid not in _native.message_classes()
    assert Paid(1, "a") == Paid(cents=1, note="a") == before
    alive = weakref.ref(Paid)
    del Paid, before
    gc.collect()
    assert alive() is None
