"""Converts a huge actor for another build in steps, between which commands go on changing it.

A *round* writes, reads and checks each undeclared object that is new or has changed since the round before.
The first round runs before the switch, and leaves a copy that mixes the states of different times. So no
object is hashed until the last round, which runs at the switch. Then the copy equals what one heap of the
final actor would give. Each round also copies the *border*: the actor, and the values that it declares.

This only saves time. If an object has to be adapted, or anything is wrong, it gives up, and the ordinary
conversion gives the verdict.
"""

from collections.abc import Callable, Iterator
from functools import cached_property
from opcode import opmap
from types import FunctionType

from .. import _native
from ..graphs.kinds import Kind, class_default
from .heap_format import Forms, layouts_of
from .loading import Loading, Reading, Unreadable

STEP_ENTRIES = 1_024
WRITING_CALLS = frozenset(("setattr", "__setattr__", "setdefault"))


class EarlyCopy:
    """Of one actor. The commits must mark what they change for as long as it is in use."""

    def __init__(self, actor: object, forms: Forms, loading: Loading) -> None:
        self.actor = actor
        self.loading = loading
        self.has_steps = True
        """Whether a round is under way."""
        self._rounds: _Rounds | None = _Rounds(actor, forms, loading)
        """None once it has given up."""
        self._steps = self._rounds.steps(is_last=False)

    def step(self) -> None:
        """Go on with the round."""
        try:
            next(self._steps)
        except StopIteration:
            self.has_steps = False
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (the new build's classes may raise anything)
            self.has_steps = False
            self._rounds = None

    def finish(self) -> object | None:
        """The actor as the new build reads it; None if it has given up. The caller has to check its
        border, and to adopt that."""
        assert not self.has_steps
        if self._rounds is not None:
            self._steps = self._rounds.steps(is_last=True)
            self.has_steps = True
        while self.has_steps:
            self.step()
        rounds, self._rounds = self._rounds, None
        return None if rounds is None else rounds.copy.take()


class _Rounds:
    """What the rounds share. It is apart from their generator, since a cycle would outlast the release."""

    def __init__(self, actor: object, forms: Forms, loading: Loading) -> None:
        self.copy = _native.HeapCopy(actor, forms)
        self._forms = forms
        self._loading = loading
        self._readings: list[Reading] = []

    def steps(self, *, is_last: bool) -> Iterator[None]:
        """One round."""
        copy = self.copy
        batches: list[list[int]] = []
        start = 0
        while start < copy.count():  # It grows.
            end = min(start + STEP_ENTRIES, copy.count())
            batches.append(copy.write(start, end))
            new_layouts = layouts_of(copy.layouts()[len(self._readings) :])
            self._readings += map(self._loading.reading_of, new_layouts)
            self._require_no_adaptation()
            if new_layouts:
                self._require_reading_hashes()
            start = end
            yield
        copy.begin_reading(tuple(self._readings), self._loading.shapes.open.place)
        for stage in copy.empty, copy.fill:
            yield from self._stage(stage, batches)
        if is_last:
            copy.hash_keys()
        for stage in copy.claim, copy.adopt, copy.confirm:
            yield from self._stage(stage, batches)

    def _stage(self, run: Callable[[list[int]], None], batches: list[list[int]]) -> Iterator[None]:
        for numbers in filter(None, batches):
            run(numbers)
            self._require_no_adaptation()  # A lost function shows only when it is read.
            yield

    def _require_no_adaptation(self) -> None:
        if not self._loading.is_reusable:
            raise Unreadable("the new build does not take all objects as they are")

    def _require_reading_hashes(self) -> None:
        """No mark tells what a hash writes outside of a handler. And the last round hashes the keys of
        dropped containers too, which the ordinary conversion never sees."""
        old = [cls for cls, (kind, *_) in self._forms.items() if cls and kind == Kind.OBJECT]
        new = [cls for kind, cls, *_ in self._readings if kind == Kind.OBJECT]
        if any(map(_has_writing_hash, {*old, *new})):
            raise Unreadable("hashing an object may change it")


def _has_writing_hash(cls: type) -> bool:
    """Whether `__hash__`, or a member of the class that it uses, assigns an attribute, as for a cache."""
    names = ["__hash__"]
    for name in names:  # It grows.
        member = class_default(cls, name)
        if name in WRITING_CALLS or isinstance(member, cached_property):
            return True
        function = member.fget if isinstance(member, property) else member
        if isinstance(function, FunctionType):
            code = function.__code__
            if opmap["STORE_ATTR"] in code.co_code[::2]:
                return True
            names += [each for each in code.co_names if each not in names]
    return False
