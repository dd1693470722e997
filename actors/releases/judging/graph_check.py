"""Examines an actor that holds shared or undeclared objects, for which no schema says what a new
build would do.

A field such as `book: Any` may hold any of the app's classes, so only the stored objects themselves
can tell. The actor is written as a serialized graph, and read with the new build's classes
(undeclared/serializing/loading.py). An attribute that this loses is a problem, like a declared
field that is gone. Anything else that does not fit makes the actor unreadable.
"""

from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any, NamedTuple

from attrs import evolve, frozen

from ...codec.integers import encode
from ...codec.message_codec import KINDS
from ...codec.records import field_names
from ...declared.hook_runs import is_validated
from ...fields.hooks import hook_of
from ...schema.field_compatibility import Schema
from ...schema.routes import ActorType
from ...undeclared.converting.adaptation import Loss, Unreadable
from ...undeclared.serializing.loading import Loading
from ...undeclared.storable import kinds
from .class_change import ClassChange
from .declarations import GONE, LEFT_OUT, Declarations, Problem, removal_of
from .inventory import Harm
from .whole_numbers import restore_integers


class Result(NamedTuple):
    """What a release makes of one actor."""

    converted: Any
    problems: set[Problem]
    is_unchanged: bool
    """Whether the upcasters, if there are any, have left all as it was."""
    rewritten: list[str]
    """The fields that the upcasters may have changed."""
    is_checked: bool
    """Whether the actor is known to pass a check of all its values and validators, so that the
    check can be skipped."""


@frozen(eq=False, slots=False)
class GraphCheck:
    """The check of the actors of one type that are stored as graphs."""

    old: ActorType
    new: ActorType
    declared: Declarations
    new_schema: Schema

    @cached_property
    def _takes_all(self) -> bool:
        """Whether every actor of this type is converted as a graph, whatever it holds."""
        return self.new.graph_codec.takes_all_of(self.old.version)

    @property
    def is_needed(self) -> bool:
        """Whether a release may harm these actors even if their schema is unchanged."""
        return self._takes_all or self.old.graph_codec.may_hold_undeclared

    def takes(self, instance: object) -> bool:
        """Return whether this check handles an actor. If not, the actor is a tree in both
        builds."""
        return self._takes_all or self.old.graph_codec.is_needed(instance)

    def examine(
        self, instance: object, change: ClassChange, restored: Mapping[str, bytes]
    ) -> Result:
        """Convert an actor, or raise if the new build cannot read it. `restored` has the fields
        that the inverse of a migration has assigned."""
        old_codec, new_codec = self.old.graph_codec, self.new.graph_codec
        if restored:
            converted, loading = new_codec.take_back(
                instance, old_codec, old_codec.invert(instance, new_codec), restored
            )
        else:
            repair = restore_integers if change.restores_integers else None
            converted, loading = new_codec.take_over(instance, old_codec, repair)
        # `loading` is the record of this conversion. `was_early` says that the actor comes from a
        # copy that was made while the release was prepared (early_copy.py).
        is_checked = loading.was_early and not any(map(_is_validated, loading.declared_classes))
        if not is_checked:
            self._check_hooks(converted)
        is_unchanged = not loading.was_upcast_changing
        rewritten = [] if is_unchanged else [*self._rewritten(instance, converted)]
        problems = {
            *map(self._problem, loading.losses),
            *self._inside_plain_fields(loading, change),
        }
        return Result(converted, problems, is_unchanged, rewritten, is_checked)

    def _inside_plain_fields(self, loading: Loading, change: ClassChange) -> Iterator[Problem]:
        """Yield the problems in the fields that an upcaster got and returned as plain values. They
        are judged by their schemas, as in an ordinary actor. The losses of the actor's own fields
        are known already, and are left out."""
        # `replaced` has those fields as they were stored, and `decoded` as they were returned.
        if loading.replaced or loading.decoded:
            for problem in change.problems_after(loading.replaced, [loading.decoded]):
                if not (problem.is_loss and problem.owner == change.root.old.name):
                    yield problem

    def _check_hooks(self, converted: object) -> None:
        """Raise if the new build's hooks would change the converted actor."""
        graph_codec = self.new.graph_codec
        if not any(map(hook_of, graph_codec.shapes.classes)):
            return
        before = graph_codec.write(converted)
        graph_codec.shapes.classes[self.new.cls].check(converted)
        if graph_codec.write(converted) != before:
            raise Unreadable(
                "a `__post_init__` would change its values: make that change in an upcaster, and "
                "let the hook leave the result as it is",
                has_remedy=True,
            )

    def _rewritten(self, instance: object, converted: object) -> Iterator[str]:
        """Yield the fields that an upcaster may have changed. Only scalars are compared, so a field
        with any other value is always among them."""
        for name in self.old.versions.fields:
            before, after = getattr(instance, name), getattr(converted, name, None)
            is_same = (
                type(before) in KINDS and type(after) in KINDS and encode(before) == encode(after)
            )
            if name in self.new.versions.fields and not is_same:
                yield name

    def _problem(self, loss: Loss) -> Problem:
        """Describe a lost attribute as a problem, with the declarations that would allow or avoid
        the loss."""
        owner, declared = loss.cls.__name__, self.declared
        full_names = {f"{base.__name__}.{loss.name}" for base in loss.cls.__mro__}
        steps = range(self.old.version, self.new.version)
        upcast_classes = tuple(
            self.new.versions.class_upcast_from(step) or self.new.cls for step in steps
        )
        is_upcast = issubclass(loss.cls, upcast_classes)
        # `drops` may name the attribute with its class or a base, and without one if an upcaster
        # gets this very class. `removed` counts only for an attribute that the class no longer has.
        droppable_names = {*full_names, loss.name} if is_upcast else full_names
        is_dropped = any(name in declared.drops for name in droppable_names)
        is_removed = any(name in declared.removed for name in full_names)
        is_named = is_dropped or (is_removed and not loss.is_left_out)
        declaration = removal_of(f"{owner}.{loss.name}", self.new_schema)
        if is_upcast:
            declaration = f'@upcast(..., drops=["{loss.name}"]) in {self.new.name}'
        change = LEFT_OUT if loss.is_left_out else GONE
        problem = Problem(owner, loss.name, change, Harm.DROPPED, is_named, declaration, is_upcast)
        # A declared class or a tuple gets the usual advice. The rest words the advice for an
        # undeclared class.
        if loss.cls in self.new.graph_codec.shapes.classes or issubclass(loss.cls, tuple):
            return problem
        step = self.old.version if is_upcast else self.new.version
        upcaster = f'@upcast(from_version={step}, of={owner}, drops=["{loss.name}"])'
        moving = f"move its value to another attribute with {upcaster} in {self.new.name}"
        if not is_upcast:
            moving += f", which then needs version={step + 1}"
        renaming = f'App(..., renamed={{"{owner}.{loss.name}": "its_new_name"}})'
        alternative = f"if it was renamed, write {renaming}; if it is a property now, {moving}"
        return evolve(problem, alternative=alternative, can_be_kept=_can_be_kept(loss))


def _can_be_kept(loss: Loss) -> bool:
    """Tell whether the objects could keep a lost attribute. They can if they have a `__dict__` (a
    nonzero offset), no property hides that name, and no upcaster has left the attribute out."""
    is_hidden = isinstance(kinds.class_default(loss.cls, loss.name), property)
    return bool(loss.cls.__dictoffset__) and not (is_hidden or loss.is_left_out)


def _is_validated(cls: type) -> bool:
    return any(is_validated(cls, name) for name in field_names(cls))
