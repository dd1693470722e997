"""Runs the upcasters of a release on one serialized graph, after loading.py has linked its
objects.

An upcaster with `of=` runs once for each object of its class. The actor's own upcasters get its
declared fields as plain values (plain_fields.py). Either way, an upcaster may replace an object
that has other references too, and those must then lead to the replacement (sharing.py).

Following each shared object takes ten times as long as all else, and few upcasters replace one.
So there are up to two attempts:

1. `run_counting_references` counts the references to each object, in C, before and after the
   upcasters. If a shared object has lost a reference that the upcasters' results do not explain,
   it raises `SharingAtRisk`.
2. The caller then reads the graph again, since the first attempt has changed it, and calls
   `run_following_sharing`, which follows each object.

An `Adaptation` (adaptation.py) fits the loaded objects of one class to the new build. Its `objects`
map each object's `id` to a pair, whose item 1 has the object's attributes, and `give` replaces
those attributes. A *homeless* attribute is a stored one that the class no longer has.

To *lower* the actor's fields is to turn them into plain values, and to *raise* them is to turn them
back into objects. `versions.steps` maps each version to its upcaster's name and function.
"""

import decimal
from collections.abc import Iterator
from functools import cached_property
from typing import Any

from attrs import Factory, define

from ... import _native
from ...errors import UpcastFailed
from ...protocol.entry_rules import RUNNING_ENTRY
from ...versions import Fields, Versions
from ..serializing.graph_format import Forms
from ..serializing.loading import Loading, renamed
from ..storable import kinds
from .adaptation import Adaptation
from .object_graph import Anatomy, ObjectGraph
from .plain_fields import IsStored, PlainFields
from .sharing import Replacements, Sharing


class SharingAtRisk(Exception):
    """A shared object may have lost a reference, so the quick attempt cannot be trusted."""


@define(eq=False)
class Upcasting:
    """The upcasting of one actor, from the version in which it was stored."""

    instance: object
    loading: Loading
    versions: Versions
    steps: range
    """The versions from which an upcaster runs, in order."""
    plain: PlainFields | None
    """The actor's fields as plain values; None if all steps have `of=`."""
    forms: Forms
    _stored: dict[int, Fields] = Factory(dict[int, Fields])
    """The attributes of each object before its first upcaster, by the object's `id`."""

    @cached_property
    def _adaptations(self) -> dict[int, Adaptation]:
        """The adaptation of each object, by the object's `id`."""
        return {identity: each for each in self.loading.adaptations for identity in each.objects}

    @cached_property
    def _anatomy(self) -> Anatomy:
        return Anatomy(self.loading.shapes, self._attributes_of)

    def _attributes_of(self, value: object) -> Fields | None:
        """Return the attributes that an object was last given, including the homeless ones, or None
        if it has no adaptation."""
        adaptation = self._adaptations.get(id(value))
        if adaptation is None:
            return None
        _, attributes = adaptation.objects[id(value)]
        return attributes

    def run_counting_references(self) -> None:
        """Run the upcasters and finish the loading. Raises SharingAtRisk if a shared object may
        have lost a reference."""
        # Count the homeless values too, since an upcaster may move one back into the actor.
        homeless = (value for each in self.loading.adaptations for value in each.homeless_values())
        before = self._census_of([self.instance, *homeless])
        self._upcast(before.has)
        after = self._census_of([self.instance])
        if before.displaced_in(after):
            replacements = Replacements(before, after, self._anatomy)
            if not RUNNING_ENTRY.rules.replacements_counted:  # Older rules lack this shortcut.
                raise SharingAtRisk
            is_united = replacements.unite(self._results(), self._set_attribute)
            if not is_united:
                raise SharingAtRisk
        self._finish()

    def _results(self) -> Iterator[tuple[object, Fields, Fields]]:
        """Yield each object that an upcaster got, with its attributes from before and after."""
        for adaptation in self.loading.adaptations:
            for identity, (instance, attributes) in adaptation.objects.items():
                if identity in self._stored:
                    yield instance, self._stored[identity], attributes

    def run_following_sharing(self) -> None:
        """Run the upcasters, reunite shared objects, and finish the loading. Raises UpcastFailed or
        Unreadable."""
        sharing = Sharing(self.instance, self._anatomy)
        self._upcast(sharing.had)
        sharing.restore(self._reinterpreted(), self._set_attribute)
        self._finish()

    def _reinterpreted(self) -> set[str]:
        """Return the attributes in which the upcasters may separate a shared object."""
        upcasters: list[Any] = [self.versions.steps[step][1] for step in self.steps]
        return {name for each in upcasters for name in each.__reinterprets__}

    def _finish(self) -> None:
        if self.plain and self.plain.replaced:
            self._forget_replaced_records()
        self.loading.finish(self._stored)

    def _census_of(self, root: object) -> _native.Census:
        try:
            return _native.Census(root, self.forms)
        except MemoryError:
            raise
        except Exception as error:  # An object may be incomplete, or wait to be replaced.
            raise SharingAtRisk from error

    def _upcast(self, is_stored: IsStored) -> None:
        """Run all upcasters, in the order of their versions."""
        self._check_order()
        fields = self._lowered(self.plain) if self.plain else {}
        with decimal.localcontext():  # Replicas convert in different orders and slices.
            for step in self.steps:
                if cls := self.versions.class_upcast_from(step):
                    self._upcast_objects(step, cls)
                else:
                    fields = self._upcast_actor(step, fields)
        if self.plain:
            self._raise(self.plain, fields, is_stored)

    def _check_order(self) -> None:
        """Refuse a release that combines an upcaster of the actor with one for a declared class.
        The actor's upcaster would get the records without the other's work, or would undo that
        work."""
        classes = [*map(self.versions.class_upcast_from, self.steps)]
        declared = self.loading.shapes.classes
        for step, cls in zip(self.steps, classes, strict=True):
            # None in `classes` stands for an upcaster of the actor itself.
            if cls and None in classes and any(issubclass(each, cls) for each in declared):
                # Advise a release that stops before this step. If it is the first step, advise one
                # that stops before the actor's upcaster instead.
                first = step if step > self.steps.start else self.steps[classes.index(None)]
                raise UpcastFailed(
                    f"{self.versions.steps[step][0]} converts a declared class, which one release "
                    f"cannot combine with an upcaster of the actor: release version {first} first"
                )

    # Objects

    def _upcast_objects(self, step: int, cls: type) -> None:
        """Run an upcaster with `of=` on each instance of its class."""
        for adaptation in (each for each in self.loading.adaptations if issubclass(each.cls, cls)):
            for identity, (instance, attributes) in [*adaptation.objects.items()]:
                self._stored.setdefault(identity, attributes)
                adaptation.give(instance, self.versions.lift_objects(step, dict(attributes)))

    def _set_attribute(self, holder: object, name: str, value: object) -> None:
        if adaptation := self._adaptations.get(id(holder)):
            adaptation.give_one(holder, name, value)
        elif name in kinds.slot_owners(type(holder)):
            object.__setattr__(holder, name, value)
        else:
            _native.attributes_of(holder)[name] = value

    # The actor

    def _lowered(self, plain: PlainFields) -> Fields:
        """Lower the actor's fields. As in a tree, they still have the names under which they were
        stored."""
        adaptation = self._adaptations[id(self.instance)]
        _, attributes = adaptation.objects[id(self.instance)]
        self._stored[id(self.instance)] = attributes
        return plain.lowered(dict(zip(adaptation.stored_names, attributes.values(), strict=True)))

    def _upcast_actor(self, step: int, fields: Fields) -> Fields:
        """Run an upcaster of the actor itself, and return the new fields."""
        assert self.plain is not None
        bodies = self.plain.bodies
        # These fields have no plain form, so the upcaster gets them as objects.
        objects = [name for name in self.plain.stored_names if name not in bodies]
        try:
            return self.versions.lift_objects(step, fields, plain=fields.keys() - objects)
        except UpcastFailed as error:
            if not (objects and isinstance(error.__cause__, TypeError | AttributeError)):
                raise
            raise UpcastFailed(
                f"{error}. It gets objects and not dicts in {', '.join(objects)}, for an undeclared "
                "value, a subclass or a cycle: convert a class with @upcast(..., of=ThatClass)"
            ) from error

    def _raise(
        self, plain: PlainFields, result: Fields, is_stored: IsStored, former: type | None = None
    ) -> None:
        """Turn the fields that the last upcaster has returned back into objects, and give them
        to the actor. This is the opposite of `_lowered`."""
        names = renamed(result, type(self.instance), former)
        raised = plain.raised(result, names, self._anatomy, is_stored)
        self._adaptations[id(self.instance)].give(self.instance, raised)
        self.loading.replaced, self.loading.decoded = plain.replaced, plain.decoded

    def _forget_replaced_records(self) -> None:
        """Stop adapting the records that the actor no longer holds. They were checked as plain
        values, and need not fit their classes. The actor itself is never replaced, so the long walk
        is skipped if no other record is adapted."""
        actor = type(self.instance)
        of_records = [
            adaptation
            for adaptation in self.loading.adaptations
            if adaptation.is_declared and adaptation.cls is not actor
        ]
        if not of_records:
            return
        still_held = ObjectGraph(self.instance, self._anatomy).values
        for adaptation in of_records:
            adaptation.objects = {
                identity: entry
                for identity, entry in adaptation.objects.items()
                if identity in still_held
            }
