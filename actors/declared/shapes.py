"""Describes an app's declared types to C (shape.h), and makes the fields of its classes tracked.

A commit must know that a snapshot would restore each written value, and msgspec defines what a
snapshot can hold. Encoding each value would be too slow, so a *shape* lists the values that are
known to survive unchanged, such as any `str` in a `str` field. Any other value is encoded and
decoded (conversion.py), which converts it or says what is wrong with it.

`Shapes` follows msgspec's description of the classes, with two methods that call each other.
`_location` describes something that holds a value, and `_value` one class of value that it may
hold:

    tags: list[str] | None
    # _location: holds None, or
    #   _value: a list, whose items are in a
    #     _location: holds a str

A class may refer to itself, so each shape is registered before its parts are made. For the same
reason, the flags that describe everything inside a shape are computed last (`_spread_flags`).

A *part* is (shape, the field's name or "", the class that has the field's slot or None). A field is
*tracked* if its writes go into the undo log. An *undeclared* location takes values of any class
(fields/undeclared_hints.py). An actor is stored as a *tree* of declared values, or else as a *graph*, in
which objects may be shared or undeclared (graph.h).

A *record* is an instance of a dataclass or an attrs class, and its *hook* is its `__post_init__`.
A *choice* is one alternative of a union, with its constraints. `info` is always msgspec's
description of a type. A shape's *flags* mostly describe all that is inside it, and its *traits*
only the shape itself (shape.h).

`Shapes` has its public questions and checks first, then the methods that make shapes, from
`_location` on. The functions after it set up the process, turn descriptions back into type hints
(`hint_of`), and make a field tracked (`track_field`).
"""

from collections import Counter, deque
from collections.abc import Iterable
from decimal import Decimal
from enum import IntEnum
from functools import cache, cached_property, lru_cache, partial
from sys import intern
from types import MemberDescriptorType, UnionType
from typing import Annotated, Any, Literal, Union, cast, get_args, get_origin, get_type_hints

import attrs
import msgspec
from msgspec import inspect

from .. import _native
from .._native import Shape
from ..codec import member_order
from ..codec.containers import (
    Collection,
    DequeType,
    MappingType,
    NamedTupleType,
    TypedDictType,
    ZoneType,
    described,
)
from ..codec.field_types import class_of_values, limits_of, scalar_class
from ..codec.message_codec import KINDS, MOMENT
from ..codec.records import CLASSES_MAX, holds_any, holds_models, holds_undeclared, is_frozen
from ..codec.unions import DATES, is_tagged_union
from ..errors import DefinitionError
from ..fields.constraints import Member, StateCheck, constraints_in, extra_of, members
from ..fields.constructors import is_handwritten
from ..fields.default_values import DefaultValue, defaults_of
from ..fields.hooks import hook_of
from ..fields.subclasses import is_declared_subclass
from ..fields.undeclared_hints import NOTE, note_on
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.plain_text import shown
from ..table import Table, table_hint
from ..transaction import tracked
from ..transaction.attributes import check_attributes, is_undeclared, watch_own_setter
from ..transaction.tracked_collections import NEW_COUNTERS, check_counter
from ..undeclared.hashing import own_code
from ..undeclared.naming.names import Names
from ..undeclared.ownership import conflicts
from ..undeclared.tracking.undeclared_shapes import UndeclaredShapes
from .conversion import converter, has_own_behavior, takes_moments, zones_needed
from .definitions import (
    CONTAINERS,
    HAS_CONTAINERS,
    HAS_DATETIMES,
    HAS_ENCODED_DICT,
    HAS_RECORDS,
    HAS_UNDECLARED,
    IS_FROZEN,
    IS_MUTABLE,
    IS_RECURSIVE,
    NEEDS_OWNER,
    UNDECLARED_FLAGS,
    Kind,
    Part,
    Trait,
    define,
)
from .hook_runs import is_validated, may_be_validated_by_others, validator
from .shallow_conversion import shallow_first, target_for

Reads = IntEnum("Reads", "NEVER ALWAYS WITH_HOOK_RUNS", start=0)
"""When the reads of a field are logged; see tracked_fields.c."""
CLASS_FLAGS = [1 << bit for bit in range(9, 32)]
"""The bits of a shape's flags that stand for classes of records (shape.h). If an app has more
classes than there are bits, several share one."""


class Shapes:
    """The shapes of some classes and of all that they hold. Equal types share one shape, so a
    container can move between two fields without being inspected."""

    def __init__(
        self,
        classes: Iterable[type],
        names: Names | None = None,
        *,
        admits_subclasses: bool = False,
    ) -> None:
        """Make the shapes. If the classes are an App's actors, `names` are that App's names, under
        which undeclared values are stored. Without `names`, as for a message, no location is
        undeclared. With `admits_subclasses`, a location for a record class also takes the app's
        subclasses of it."""
        self.classes: dict[type, Shape] = {}
        self.has_constraints = self.has_undeclared_locations = self.has_undeclared_sets = False
        self._names = names
        classes = [*classes]
        self._holds_undeclared = any(map(holds_undeclared, classes))
        self._admits_subclasses = admits_subclasses
        if names is not None:
            _prepare_graphs()
        self._known: dict[object, Shape] = {}
        """The shapes made so far, by a key that is equal for equal types."""
        self._converted: set[Shape] = set()
        """The shapes for which a default such as `[]` or `(0, 0)` needs conversion."""
        self._inside: dict[Shape, list[Shape]] = {}
        """The direct parts of each shape. A shape from undeclared_shapes.py has none here."""
        self._flags: dict[Shape, int] = {}
        self._fields: dict[type, list[Part]] = {}
        """The fields of each actor class and record class."""
        self._class_flags: dict[type, int] = {}
        self._keys: list[Shape] = []
        """The shapes of the keys of dicts."""
        self._collections: dict[Shape, type[Collection]] = {}
        """The shapes of the state's deques, defaultdicts and Counters, with their options."""
        classes = list(classes)
        self._is_state = not any("__boxed__" in vars(cls) for cls in classes)
        """False if the classes are the boxes in which replies are sent."""
        for info in inspect.multi_type_info(classes):
            self._value(info)
        self._spread_flags()
        if names is not None:
            self._guard_fields()
            self._prepare_own_code()
        if self.has_undeclared_locations:
            self._settle_collections()

    def __deepcopy__(self, _memo: object) -> Shapes:
        return self  # Old logs hold the error that a handler got from copying its context.

    def is_recursive(self, cls: type) -> bool:
        """Return whether instances of a class can be nested to any depth."""
        return bool(self._flags[self.classes[cls]] & IS_RECURSIVE)

    @property
    def names(self) -> Names:
        """The names under which the App's classes, functions and constants are stored."""
        assert self._names is not None
        return self._names

    @cached_property
    def undeclared(self) -> UndeclaredShapes:
        """The shapes of undeclared values."""
        return UndeclaredShapes(self.names, self.classes)

    def needs_owner(self, actor: type) -> bool:
        """Return whether the actors of a class are always graphs (graph.h)."""
        return bool(self._flags[self.classes[actor]] & NEEDS_OWNER)

    def may_hold_undeclared(self, actor: type) -> bool:
        """Return whether an actor class has an undeclared location, or one that admits a
        subclass."""
        return bool(self._flags[self.classes[actor]] & HAS_UNDECLARED)

    def holds_undeclared(self, actor: type, field: str) -> bool:
        """Return whether a field has an undeclared location, at any depth."""
        location = next(location for location, name, _ in self._fields[actor] if name == field)
        return holds_undeclared(actor) and any(
            self._is_undeclared(shape) for shape in (location, *self._below(location))
        )

    def _is_undeclared(self, shape: Shape) -> bool:
        """Return whether undeclared_shapes.py has made this shape. `_note_undeclared` gives such a
        shape exactly these flags, and no parts."""
        return self._flags[shape] == UNDECLARED_FLAGS and not self._inside[shape]

    def has_identity(self, cls: type) -> bool:
        """Return whether an instance of a declared class is stored once, however many references it
        has."""
        return bool(self._flags[self.classes[cls]] & (IS_MUTABLE | IS_RECURSIVE))

    def may_decode_inexactly(self, actor: type) -> bool:
        """Return whether a hook or a default may leave a value of another type than the declared
        one in a decoded actor."""
        inside = {self.classes[actor], *self._below(self.classes[actor])}
        if inside & self._converted:
            return True
        return any(
            hook_of(cls) or any(map(has_own_behavior, defaults_of(cls).values()))
            for cls, shape in self.classes.items()
            if shape in inside
        )

    def declares(self, cls: type, field: str, value: object) -> bool:
        """Return whether a field would give this value back as an instance of the value's own
        class."""
        hint = get_type_hints(cls, include_extras=True)[field]
        if hint is Any or note_on(hint):
            return True
        try:
            return converter(hint, is_state=False)(value).__class__ is value.__class__
        except TypeError:
            return False

    def check_defaults(self, actor: type) -> None:
        """Refuse an actor class whose actors would start with an invalid value."""
        for location, name, _ in self._fields[actor]:
            default = attrs.fields_dict(actor)[name].default
            factory = getattr(default, "factory", None)
            if default is attrs.NOTHING or not isinstance(factory, DefaultValue | None):
                continue  # The value is made in a command, whose commit checks it.
            value = default if factory is None else factory.original
            try:
                location.check(value)
            except Exception as error:
                if _has_declared_type(actor, name, value):
                    raise DefinitionError(
                        f"{actor.__qualname__}.{name}: the default is out of bounds "
                        f"({error.__context__ or error}); change the default or the bounds"
                    ) from error
                kind = type(value).__name__
                if type(value) not in self.classes and _is_of_declared_class(actor, name, value):
                    raise DefinitionError(
                        f"{actor.__qualname__}.{name}: the default {_problem_of_default(error)}"
                    ) from error
                if type(value) in self.classes:  # The mistake may be inside of the default.
                    kind += f" ({error})"
                remedy = "give it a default of its declared type, or declare `| None`"
                raise DefinitionError(
                    f"{actor.__qualname__}.{name}: the default is of type {kind}; {remedy}"
                ) from error

    def check_holds_no_actors(self) -> None:
        """Refuse a field for a plain actor. It would get a copy, on which calls have no effect."""
        for cls, fields in self._fields.items():
            for location, name, _ in fields:
                inside = self._below(location)
                for held_class, shape in self.classes.items():
                    if shape in inside and issubclass(held_class, _native.ActorBase):
                        raise DefinitionError(
                            f"{cls.__qualname__}.{name}: the state cannot hold an actor; store its "
                            f"key, and get it with {held_class.__qualname__}.at(key)"
                        )

    def track_fields(self) -> None:
        """Log writes to the fields of all these classes from now on, in the whole process."""
        if self._names is not None:
            self._prepare_own_code()  # A class may be defined below the App.
        if self.has_undeclared_locations:
            _ = self.names.inner_functions  # Reading this cached property computes it now.
        for cls, fields in self._fields.items():
            for location, name, owner in fields:
                reads = Reads.NEVER
                if self._flags[location] & IS_MUTABLE and is_validated(cls, name):
                    reads = Reads.ALWAYS
                elif self._flags[location] & IS_MUTABLE and may_be_validated_by_others(cls):
                    reads = Reads.WITH_HOOK_RUNS
                track_field(cls, name, owner, reads)
            if cls.__dictoffset__:  # Its instances have a `__dict__`.
                setter = _native.track_instance_dicts(cls, is_undeclared, check_attributes)
                if cls.__setattr__ is object.__setattr__:
                    cls.__setattr__ = setter
                elif is_handwritten(cls.__setattr__):
                    watch_own_setter(cls)

    def _settle_collections(self) -> None:
        """Give declared defaultdicts and Counters the traits that an app with undeclared values
        needs.

        A copy of a declared defaultdict may reach an undeclared location, where its factory is
        stored. So the defaultdict gets its field's factory at once, as it would at a restart. A
        Counter's attributes are watched, which only such an app can do.
        """
        for shape, collection in self._collections.items():
            if collection.factory is not None:
                shape.extend(factory=collection.factory)
            if collection.cls is Counter:
                shape.extend(traits=Trait.STAYS_BARE)

    def _prepare_own_code(self) -> None:
        """Prepare the app's own methods, such as `__hash__`, to be called for stored objects
        (undeclared/hashing/own_code.py)."""
        if self.has_undeclared_locations:
            own_code.hide_addresses(self.names)
        if any(flags & NEEDS_OWNER for flags in self._flags.values()):
            own_code.admit_probes(self.names)

    def _location(self, info: inspect.Type, *, is_field: bool = False) -> Shape:
        """Return the shape of a location of this type. `is_field` is false for an item or a key.

        Each choice of the type is handled in one of three ways. A plain scalar becomes a bit of
        `holds`, the set of scalar classes that need no check. A class, a container or a Literal
        becomes a part. A scalar with a limit or a time zone gets neither, so that each of its
        values goes through the function `convert`.
        """
        hint = hint_of(info)
        key = Kind.LOCATION, hint, is_field, zones_needed(info)
        if key in self._known:
            return self._known[key]
        choices = members(info)
        if self._names is not None and isinstance(choices[0].info, inspect.AnyType):
            return self._known.setdefault(key, self._undeclared_location(info))
        location = self._known[key] = Shape()
        holds, value_shapes = 0, list[Shape]()
        shapes_by_type: list[tuple[inspect.Type, Shape]] = []
        if any(constraints.tests for choice in choices for constraints in choice.constraints):
            location.constrain(StateCheck(choices))
            self.has_constraints = True
        for choice in choices:
            choice_type, cls = choice.info, scalar_class(choice.info)
            has_zone = isinstance(choice_type, inspect.DateTimeType | inspect.TimeType | ZoneType)
            if has_zone or (cls is not None and limits_of(choice_type)):
                continue  # Each value is converted, which checks it.
            if cls in KINDS:
                holds |= KINDS[cls]
            elif isinstance(choice_type, inspect.LiteralType):
                value_shapes += self._literal_leaves(choice_type)
            else:
                value_shapes.append(self._value(choice_type, choice))
                shapes_by_type.append((choice_type, value_shapes[-1]))
        subclasses = self._subclasses(choices)
        parts: list[Part] = [(value, "", None) for value in (*value_shapes, *subclasses)]
        datetime_class = MOMENT if takes_moments(hint) else None
        takes_floats = holds & KINDS[float] and not holds & KINDS[int]
        needs_zone = any(getattr(choice.info, "tz", None) for choice in choices)
        convert = converter(
            hint,
            self._is_state,
            is_field=is_field,
            makes_floats=bool(takes_floats),
            needs_zone=needs_zone,
            location=location,
        )
        if self._names is not None:
            # Convert a container without copying its items, where those may be shared.
            targets = (
                target_for(value_type, is_field, partial(self._holds_objects, shape))
                for value_type, shape in shapes_by_type
            )
            convert = shallow_first(convert, [*filter(None, targets)], self._keeps_graphs)
        self._define(location, Kind.LOCATION, datetime_class, parts, holds, convert)
        if any(isinstance(choice.info, inspect.DateTimeType) for choice in choices):
            self._flags[location] |= HAS_DATETIMES
        if subclasses:
            location.extend(declared_count=len(value_shapes))
            self._flags[location] |= HAS_UNDECLARED | NEEDS_OWNER
        return location

    def _literal_leaves(self, literal: inspect.LiteralType) -> list[Shape]:
        """Return one shape for each class among a Literal's values. Each shape has the set of the
        allowed values in place of a function."""
        leaves: list[Shape] = []
        for cls in dict.fromkeys(map(type, literal.values)):
            allowed = frozenset(value for value in literal.values if type(value) is cls)
            leaves.append(self._define(Shape(), Kind.LEAF, cls, holds=1, function=allowed))
        return leaves

    def _keeps_graphs(self) -> bool:
        """Return whether the running command may store shared objects."""
        return self.has_undeclared_locations or RUNNING_ENTRY.rules.graphs_kept

    def _holds_objects(self, container: Shape) -> bool:
        """Return whether a container's items may have an identity, or a class of their own."""
        flags = IS_MUTABLE | IS_RECURSIVE | HAS_UNDECLARED
        return any(self._flags[part] & flags for part in self._inside[container])

    def _undeclared_location(self, info: inspect.Type) -> Shape:
        """Return the shape of a location that takes any value. If its annotation names classes,
        it takes only their instances."""
        note, location = note_on(info), self.undeclared.location
        if note is not None and note.classes:
            location = self.undeclared.new_location()
            location.constrain(note)
        return self._note_undeclared(location)

    def _note_undeclared(self, shape: Shape) -> Shape:
        """Register a shape that undeclared_shapes.py has made, and return it."""
        self.has_undeclared_locations = True
        self._inside[shape], self._flags[shape] = [], UNDECLARED_FLAGS
        return shape

    def _subclasses(self, choices: list[Member]) -> list[Shape]:
        """Return the shapes of the app's subclasses of the record classes among `choices`, apart
        from the subclasses that are choices themselves."""
        if not self._admits_subclasses:
            return []
        records = [choice.info for choice in choices if type(choice.info) is inspect.DataclassType]
        named = [get_origin(info.cls) or info.cls for info in records]
        subclasses = dict.fromkeys(cls for base in named for cls in self.names.subclasses(base))
        shapes = (
            self._subclass(cls)
            for cls in subclasses
            if cls not in named and "__actor__" not in vars(cls)
        )
        return [*filter(None, shapes)]

    def _subclass(self, cls: type) -> Shape | None:
        """Return the shape of a subclass that a location admits without naming it, or None if it
        cannot be stored."""
        if cls in self.classes:
            return self.classes[cls]
        if is_declared_subclass(cls):
            self.has_undeclared_sets |= "__holds_sets__" in vars(cls)
            return self._value(inspect.type_info(cls))
        shape = self.undeclared[cls]
        self.has_undeclared_sets |= shape is not None
        return shape and self._note_undeclared(shape)

    def _value(self, info: inspect.Type, choice: Member | None = None) -> Shape:
        """Return the shape of the values of one class. If the type is one of the choices of a
        location, `choice` has its constraints."""
        is_container = class_of_values(info) in CONTAINERS
        constraints = choice.constraints if choice and is_container else ()
        key = hint_of(info), constraints, zones_needed(info)
        if key in self._known:
            return self._known[key]
        shape = self._known[key] = Shape()
        # A container can change in place, without a write to its location. So its own shape has to
        # carry the constraints too.
        if choice and any(constraint.tests for constraint in constraints):
            shape.constrain(StateCheck([choice]))
        if isinstance(info, TypedDictType):
            return self._typed_dict(shape, info)
        if isinstance(info, inspect.DataclassType):
            cls = get_origin(info.cls) or info.cls
            self.classes[cls] = shape
            self._declare(cls)
            if "__actor__" in vars(cls) and holds_undeclared(cls):
                shape.extend(traits=Trait.HAS_SERIALS)
            return self._record(shape, cls, info)
        if isinstance(info, inspect.EnumType | NamedTupleType):
            self._declare(info.cls)
        cls = info.cls if isinstance(info, inspect.EnumType) else scalar_class(info)
        if cls:
            if cls is Decimal:
                shape.extend(traits=Trait.HAS_NO_PARTS)
            # For a leaf, `holds` says whether equal values are indistinguishable. Two equal
            # Decimals, such as 1.0 and 1.00, are not.
            return self._define(shape, Kind.LEAF, cls, holds=cls is not Decimal)
        kind, cls, inside = _container(info)
        parts: list[Part] = [(self._location(inner), "", None) for inner in inside]
        lengths = getattr(info, "min_length", None) or 0, getattr(info, "max_length", None)
        if kind is Kind.TUPLE:
            lengths = len(parts), len(parts)
        if isinstance(info, DequeType | MappingType | NamedTupleType):
            self._converted.add(shape)
        collection = info.collection if isinstance(info, DequeType | MappingType) else None
        check = None
        if collection and collection.is_state:
            check = collection.check
            self._collections[shape] = collection
        if check and cls is Counter:
            check = check_counter
        return self._define(shape, kind, cls, parts, function=check, lengths=lengths)

    def _declare(self, cls: type) -> None:
        if self._names is not None:
            self._names.declare(cls)

    def _record(self, shape: Shape, cls: type, info: inspect.DataclassType) -> Shape:
        """Define the shape of an actor class or a record class."""
        class_flag = CLASS_FLAGS[len(self._class_flags) % len(CLASS_FLAGS)]
        class_flag = self._class_flags.setdefault(cls, class_flag)
        fields = self._fields[cls] = [
            (
                self._location(field.type, is_field=True),
                intern(field.name),
                slot_owner(cls, field.name),
            )
            for field in info.fields
        ]
        self._define(
            shape,
            Kind.OBJECT,
            cls,
            fields,
            holds=class_flag,
            function=validator(cls, self._is_state),
        )
        # A frozen record is a plain value, which may be copied freely. The exception is a record
        # that is compared by identity, in an app that can store shared objects: there a copy would
        # not equal the original, so the record is treated like a mutable one.
        may_share = self._holds_undeclared or self._admits_subclasses
        identity_matters = may_share and cls.__eq__ is object.__eq__
        is_value = is_frozen(cls) and not identity_matters
        self._flags[shape] = class_flag | HAS_RECORDS | (IS_FROZEN if is_value else IS_MUTABLE)
        if cls.__dictoffset__ and attrs.has(cls):
            self._flags[shape] |= HAS_ENCODED_DICT
        return shape

    def _typed_dict(self, shape: Shape, info: TypedDictType) -> Shape:
        """Define the shape of a TypedDict. Its parts are the location of the keys, that of the
        value of any unknown key, and then one for each field (`value_location` in shape.h)."""
        names = tuple(field.name for field in info.fields)
        required = [field.name for field in info.fields if field.required]

        def check_keys(value: dict[Any, Any]) -> None:
            for name in (name for name in required if name not in value):
                raise TypeError(f"the key {name!r} of {info.cls.__qualname__} is missing")
            for name in (name for name in value if name not in names):
                raise TypeError(f"{info.cls.__qualname__} has no key {shown(name)}")

        key = self._location(inspect.LiteralType(names))
        unknown_value = self._define(Shape(), Kind.ANYTHING, None)
        parts: list[Part] = [(key, "", None), (unknown_value, "", None)]
        parts += [(self._location(field.type), intern(field.name), None) for field in info.fields]
        lengths = len(required), None
        self._define(shape, Kind.DICT, dict, parts, function=check_keys, lengths=lengths)
        self._flags[shape] |= HAS_RECORDS
        return shape

    def _define(
        self,
        shape: Shape,
        kind: Kind,
        cls: type | None,
        parts: Iterable[Part] = (),
        holds: int = 0,
        function: object = None,
        lengths: tuple[int, int | None] = (0, None),
    ) -> Shape:
        """Define a shape as `define` does, and note its parts and its own flags."""
        parts = tuple(parts)
        define(shape, kind, cls, parts, holds, function, lengths)
        if kind is Kind.DICT:
            self._keys.append(parts[0][0])
        self._inside[shape] = [part for part, _, _ in parts]
        self._flags[shape] = IS_MUTABLE | HAS_CONTAINERS if cls in CONTAINERS else 0
        return shape

    def _spread_flags(self) -> None:
        """Give each shape the flags of everything inside it, except HAS_ENCODED_DICT and IS_FROZEN,
        which describe only one class."""
        below = {shape: self._below(shape) for shape in self._inside}
        own_flags = {
            shape: flags | (IS_RECURSIVE if shape in below[shape] else 0)
            for shape, flags in self._flags.items()
        }
        if self._names is not None:
            # An actor is always a graph if it holds a recursive class, or a dict with mutable keys.
            recursive = (shape for shape, flags in own_flags.items() if flags & IS_RECURSIVE)
            mutable_keys = (
                key
                for key in self._keys
                if any(own_flags[inner] & IS_MUTABLE for inner in below[key])
            )
            for shape in (*recursive, *mutable_keys):
                own_flags[shape] |= NEEDS_OWNER
        for shape, inner_shapes in below.items():
            for inner in (shape, *inner_shapes):
                self._flags[shape] |= own_flags[inner] & ~(HAS_ENCODED_DICT | IS_FROZEN)
            shape.set_flags(self._flags[shape])

    def _guard_fields(self) -> None:
        """Mark the mutable fields whose changes a record's hook or validator has to see. Actors
        need no marks, since every way into an actor passes its hook."""
        for cls, fields in self._fields.items():
            for number, (location, name, _) in enumerate(fields):
                is_seen = is_validated(cls, name) or may_be_validated_by_others(cls)
                if "__actor__" in vars(cls) or not (is_seen and self._flags[location] & IS_MUTABLE):
                    continue
                self.classes[cls].extend(guarded_field=number)
                inside = {location, *self._below(location)}
                if any(self._is_undeclared(shape) for shape in inside):
                    inside.add(self.undeclared.dict)  # This shape stands for all undeclared values.
                for shape in inside:
                    shape.extend(traits=Trait.IS_GUARDED)

    def _below(self, shape: Shape) -> set[Shape]:
        """Return the shapes inside a shape, at any depth. It is among them only if it is
        recursive."""
        reached, waiting = set[Shape](), [shape]
        while waiting:
            newly_reached = set(self._inside[waiting.pop()]) - reached
            reached |= newly_reached
            waiting += newly_reached
        return reached


@lru_cache(CLASSES_MAX)
def message_shape(cls: type) -> Shape | None:
    """Return the shape of a message class, or None if it can have none. `Shape.fits` and
    `Shape.deviations` let most messages skip the checks in Python."""
    if holds_models(cls) or holds_any(cls):
        return None
    try:
        return Shapes([cls]).classes[cls]
    except Exception:  # noqa: BLE001 (such as a type that only a message may hold)
        return None


@cache
def prepare_process() -> None:
    """Set up what all transactions of a process share."""
    tracked.intercept_libraries()
    _prepare_graphs()


@cache
def _prepare_graphs() -> None:
    """Give C its callbacks and provisional shapes for graphs. This is separate from
    `prepare_process`, since a serialized graph may be read before any transaction runs."""
    _native.prepare_graphs(member_order.ordered)
    _native.judge_keys_with(member_order.cannot_change)
    _native.describe_conflicts_with(conflicts.error_for)
    anything = Shape()
    define(anything, Kind.ANYTHING, None, holds=sum(KINDS.values()))
    # A provisional shape tracks a container whatever its keys and items are.
    any_part: Part = anything, "", None
    for cls, kind in CONTAINERS.items():
        shape = Shape()
        tracked_class = define(shape, kind, cls, (any_part, any_part))
        if cls is Counter:
            NEW_COUNTERS.add(tracked_class)
        _native.set_provisional_shape(shape)


def _container(info: inspect.Type) -> tuple[Kind, type, tuple[inspect.Type, ...]]:
    """Return a container type's kind, its class, and the types of its parts."""
    if hint := table_hint(info):
        return Kind.TABLE, Table, inspect.multi_type_info(list(get_args(hint)))
    match info:
        case DequeType():
            return Kind.DEQUE, deque, (info.item_type,)
        case MappingType():
            return Kind.DICT, info.collection.cls, (info.key_type, info.value_type)
        case NamedTupleType():
            return Kind.TUPLE, info.cls, info.item_types
        case inspect.ListType():
            return Kind.LIST, list, (info.item_type,)
        case inspect.SetType():
            return Kind.SET, set, (info.item_type,)
        case inspect.FrozenSetType():
            return Kind.FROZENSET, frozenset, (info.item_type,)
        case inspect.VarTupleType():
            return Kind.SEQUENCE, tuple, (info.item_type,)
        case inspect.TupleType():
            return Kind.TUPLE, tuple, info.item_types
        case inspect.DictType():
            return Kind.DICT, dict, (info.key_type, info.value_type)
        case _:
            raise AssertionError(f"a field of type {info!r} passed the checks")


def _has_declared_type(cls: type, field: str, value: object) -> bool:
    """Return whether the value would fit the field if that had no constraints."""
    try:
        converter(get_type_hints(cls)[field], is_state=False)(value)
    except TypeError:
        return False
    return True


def _is_of_declared_class(cls: type, field: str, value: object) -> bool:
    """Return whether the field declares the value's class, so that only its contents can be
    wrong."""
    hint = get_type_hints(cls)[field]
    choices = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    return any((get_origin(choice) or choice) is type(value) for choice in choices)


def _problem_of_default(error: Exception) -> str:
    """Reword a command's error for a default, which cannot use the context that the error
    recommends."""
    problem = str(error).replace("use context.now, or add tzinfo", "add tzinfo=UTC, or use None")
    return f"holds a wrong value: {problem}"


def hint_of(info: inspect.Type) -> Any:
    """Turn msgspec's description of a type back into a type hint. The hint keeps the notes that
    leftfold has attached to the type, such as its constraints."""
    if note := note_on(info):
        return Annotated[Any, msgspec.Meta(extra={NOTE: note})]
    if isinstance(info, inspect.AnyType):
        return Any
    if isinstance(info, inspect.CustomType) and info.cls in DATES:
        return info.cls
    if isinstance(info, inspect.Metadata) and (constraints := constraints_in(info)):
        other_notes = {
            name: note for name, note in extra_of(info).items() if name not in constraints
        }
        inner = hint_of(inspect.Metadata(info.type, extra=other_notes))
        return Annotated[inner, msgspec.Meta(extra=constraints)]
    if isinstance(info, inspect.Metadata) and not table_hint(info):
        return hint_of(info.type)
    info = described(info)
    if isinstance(info, DequeType | MappingType):
        return info.collection
    if table := table_hint(info):
        return cast(Any, Table)[get_args(table)]
    if isinstance(info, inspect.UnionType):
        return cast(Any, Union)[tuple(map(hint_of, info.types))]
    if isinstance(info, inspect.CustomType) and is_tagged_union(info.cls):
        return info.cls
    if isinstance(info, inspect.LiteralType):
        return cast(Any, Literal)[info.values]
    if isinstance(info, inspect.DataclassType | inspect.EnumType | NamedTupleType):
        return info.cls
    hint: Any = scalar_class(info)
    if hint is None:
        kind, cls, inside = _container(info)
        arguments = (*map(hint_of, inside), *([...] if kind is Kind.SEQUENCE else []))
        hint = cast(Any, cls)[arguments]
    limits = limits_of(info)
    return Annotated[hint, msgspec.Meta(**limits)] if limits else hint


def slot_owner(cls: type, name: str) -> type | None:
    """Return the class that has the slot of this field, or None if the field is in a `__dict__`."""
    for base in cls.__mro__:
        attribute = vars(base).get(name)
        if isinstance(attribute, MemberDescriptorType):
            return attribute.__objclass__
        # `track_field` may have replaced the slot's descriptor, and has then noted its owner here.
        if name in vars(base).get("__watched_slots__", {}):
            return vars(base)["__watched_slots__"][name]
    return None


def track_field(cls: type, name: str, owner: type | None, reads: Reads = Reads.NEVER) -> None:
    """Log the writes to a field from now on, and its reads as `reads` says. `owner` is the
    result of `slot_owner`.

    A slot whose reads are not logged keeps Python's own descriptor, which is faster to read. Any
    other field gets a `TrackedAttribute`.
    """
    attribute = vars(cls).get(name)
    if isinstance(attribute, _native.TrackedAttribute):
        return
    if owner is not None and not reads:
        slot = next(vars(base)[name] for base in cls.__mro__ if name in vars(base))
        if isinstance(slot, MemberDescriptorType):
            _native.track_slot(slot)
        return
    if owner is not None:
        cls.__watched_slots__ = {**vars(cls).get("__watched_slots__", {}), name: owner}  # type: ignore[attr-defined]
    default = [getattr(cls, name)] if owner is None and hasattr(cls, name) else []
    setattr(cls, name, _native.TrackedAttribute(name, owner, reads, *default))
