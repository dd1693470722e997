"""Checks the fields of a message or an actor, when its class is defined.

A type whose values msgspec would not decode as they were is refused here, with a remedy, before
anything is written. A class with forward references is checked again when the App is created.

There are three checks. `check_body` looks at the class as it was written, `check_fields` at the
options of its attrs fields, and `check_types` at the fields' types. The last one walks msgspec's
description of each type, its `info`, with `_check_type`.

A *record* is a dataclass or an attrs class, and a *model* is a pydantic BaseModel. An *undeclared*
value is one whose annotation no encoder can follow, such as a plain class. Only the state may hold
one, and its annotation carries an `Undeclared` note (undeclared_hints.py).

The walk passes along a set, `seen`, of the classes that it has visited. Four classes in that set
are markers instead:

    Undeclared   Put in at the start: undeclared values are allowed.
    _Sent        Put in at the start: the class is sent, so models and `Any` are allowed.
    Table        Added by the walk: it has found a Table.
    Untyped      Added by the walk: it has found `Any` in a class that is sent.

`refuse` reports a mistake. `refuse_new_code` does so only for code that is new, since older builds
in a log have to stay loadable (checks/notices/refusals.py).
"""

import dataclasses
from collections.abc import Iterator
from functools import cached_property
from typing import Any, cast, get_args, get_origin, get_type_hints

import attrs
import msgspec.inspect

from .. import _native
from ..app_modules.class_scope import own_annotations
from ..checks.notices.refusals import going_on, is_for_an_author, refuse, refuse_new_code
from ..codec.containers import MappingType, NamedTupleType, TypedDictType, described
from ..codec.field_types import FIELD_TYPES, SCALARS, has_only_scalars
from ..codec.integers import Untyped
from ..codec.records import field_names, is_frozen, is_model, is_record
from ..codec.unions import expanded
from ..errors import DefinitionError
from ..protocol.rules import Definitions
from ..table import Table, table_hint
from .annotations import (
    GENERIC,
    generic_fields,
    prepare_annotations,
    takes_models,
)
from .default_values import DefaultValue, can_change
from .field_places import place_of_field
from .undeclared_hints import Undeclared, is_plain_class, lacks_type, note_on
from .untyped_values import lowered

LEAVES = (*SCALARS, msgspec.inspect.EnumType, msgspec.inspect.LiteralType)

REMEDIES: dict[str, str] = {
    "AnyType": "Any and object lose the type; name the type",
    "StructType": "use a dataclass or a @state class instead of a msgspec.Struct",
    "BaseModel": "use a dataclass",
    "SecretStr": "make it a field of a BaseModel",
    "SecretBytes": "use a SecretStr, as a field of a BaseModel",
    "ByteArrayType": "use bytes",
    "Fraction": "in a message, use a Decimal, or the pair from `as_integer_ratio`",
    "array": "use a list",
    "ndarray": "use a list, and convert it with `numpy.array` and `tolist`",
    "MemoryViewType": "use bytes",
    "Iterator": "declare an Iterable, which arrives as a list",
    "frozendict": "use a dict",
    "FrozenDictType": "use a dict",
    "Template": "a t-string holds arbitrary objects; use a str",
    "OrderedDict": "use a dict, which keeps its order",
}
ANY_REMEDY = (
    "use numbers, text, bytes, datetime, list, tuple, dict, set, dataclasses or @state classes"
)
NUMPY_REMEDY = "declare an int, a float or a bool, which takes a scalar of NumPy's as that number"
UNSUPPORTED = {
    "typing.Final": "write ClassVar for a constant, or name the field's type",
    "more than one dataclass": "in a union, use classes without type parameters",
    "InitVar": "a stored object is rebuilt from its fields, so take that value in a class method",
    "Enums must": "give the members such values, and look up the rest in a dict or a property",
}
"""The remedies for msgspec's errors, by a word in them."""
MESSAGE_REMEDY = (
    "in a message, use a dataclass, an attrs class or a pydantic model with declared fields, or send "
    "the object's values and let the receiver build it"
)
UNION_REMEDY = "wrap the alternatives in classes, or hold them in two fields of which one is None"
MERGED_KEYS_REMEDY = "Use strings as the enum's values"
SETS = (msgspec.inspect.SetType, msgspec.inspect.FrozenSetType)
NO_MEMBERS = tuple(
    row.info for row in FIELD_TYPES if not row.can_be_member and row.cls is not Table
)
"""The types that cannot be members of a set."""


class _Sent:
    """A marker among the classes that a check has seen. It says that models and `Any` are
    allowed."""


def check_body(cls: type, kind: str) -> None:
    """Refuse what attrs would silently accept or drop, before attrs sees the class."""
    name = cls.__qualname__
    if is_model(cls):
        raise DefinitionError(
            f"{name}: @{kind} cannot take a BaseModel; remove the decorator, and write another "
            f"class that has it, with a field of type {cls.__name__}"
        )
    if "__attrs_attrs__" in vars(cls):
        raise DefinitionError(f"{name}: @{kind} applies attrs itself; remove attrs' decorator")
    if "__del__" in vars(cls):
        raise DefinitionError(
            f"{name}: __del__ runs at different moments on each replica; remove it"
        )
    _check_no_field_is_overridden(cls)
    annotations = own_annotations(cls)
    for attribute, value in vars(cls).items():
        if attribute.startswith(("__", "_abc_")) or attribute in annotations:
            continue
        if _is_constant(cls, attribute):
            continue
        if callable(value) or hasattr(value, "__get__"):
            continue
        refuse(
            f"{name}.{attribute} has no annotation, so it would not be encoded; "
            f"write `{attribute}: <type> = ...`, or ClassVar for a constant"
        )


def _check_no_field_is_overridden(cls: type) -> None:
    """Refuse a method or a property with the name of an inherited field. attrs would silently
    replace it with the field's slot."""
    records = [base for base in cls.__mro__ if "__attrs_attrs__" in vars(base)]
    # Each field is mapped to the nearest base that has it.
    field_owners = {field.name: base for base in reversed(records) for field in attrs.fields(base)}
    for name, field_owner in field_owners.items():
        nearer_classes = cls.__mro__[: cls.__mro__.index(field_owner)]
        overrider = next((base for base in nearer_classes if name in vars(base)), None)
        if overrider is not None and overrider not in records and _is_code(overrider, name):
            refuse_new_code(
                f"{overrider.__qualname__}.{name} would be ignored in {cls.__qualname__}, since "
                f"{field_owner.__qualname__} has a field of that name",
                "Read the field through a property of another name, and override that. To change "
                "only the default, repeat the annotation",
            )


def _is_code(cls: type, name: str) -> bool:
    """Return whether a member is a property or a method, and not the default of a field."""
    member = vars(cls)[name]
    return name not in own_annotations(cls) and (callable(member) or hasattr(member, "__get__"))


def _is_constant(cls: type, name: str) -> bool:
    """Return whether an attribute without an annotation is meant for the class: a base declares it
    as a ClassVar, or none declares it and its name is in capitals."""
    inherited = (own_annotations(base) for base in cls.__mro__[1:])
    hint = next((hints[name] for hints in inherited if name in hints), None)
    return name.isupper() if hint is None else "ClassVar" in str(hint)


def check_fields(cls: type, owner: str, *, is_ordinary: bool = False) -> None:
    """Refuse attrs fields that do not survive serialization. `owner` is for the error message.
    `is_ordinary` says that attrs alone has made the class, and has written its constructor."""
    _check_not_mixed(cls, owner)
    if "_attrs_cached_hash" in getattr(cls, "__slots__", ()):
        refuse(f"{owner}: cache_hash breaks a decoded object; remove it")
    if "__del__" in vars(cls):
        refuse(f"{owner}: __del__ runs at different moments on each replica; remove it")
    for field in attrs.fields(cls):
        where = f"{owner}.{field.name}"
        if field.converter is not None and not is_ordinary:
            refuse(
                f"{where}: only a class of `attrs.define` may have a converter; convert the value "
                "before you pass it"
            )
        elif field.converter is not None:
            _check_default_is_converted(field, where)
        if lacks_type(cls, field):
            refuse(f"{where} has no annotation; write `{field.name}: <type>`")
        if Definitions.are_checked and can_change(field.default):
            refuse(
                f"{where}: all objects would share this default; make the class with @state, or write "
                f"attrs.field(factory=...)"
            )
        if not field.init and not is_ordinary:
            refuse(f"{where}: init=False is reset on decoding; remove it")


def _check_default_is_converted(field: Any, where: str) -> None:
    """Refuse a default that its converter would change. Stored objects get the default of a new
    field unconverted."""
    convert: Any = field.converter
    is_value = field.default is not attrs.NOTHING and not hasattr(field.default, "factory")
    if not is_value or not Definitions.are_checked or isinstance(convert, attrs.Converter):
        return
    if (converted := convert(field.default)) != field.default:
        refuse(f"{where}: its converter changes the default; write that as {converted!r}")


def _check_not_mixed(cls: type, owner: str) -> None:
    """Refuse a class that is both a dataclass and an attrs class with other fields, since only the
    dataclass's fields would be stored."""
    base = next((base for base in cls.__mro__ if "__dataclass_params__" in vars(base)), None)
    if base is None or not Definitions.are_checked:
        return
    dataclass_fields = {field.name for field in dataclasses.fields(cast(Any, base))}
    if dataclass_fields == {*field_names(cls)}:
        return
    if base is cls:
        refuse(f"{owner}: a dataclass does not inherit the fields of an attrs class; use @state")
    else:
        refuse(
            f"{owner}: the fields of the dataclass {base.__qualname__} are not inherited; make that "
            "class with @state or @attrs.define, or use it as a field"
        )


def check_nothing_cached(cls: type) -> None:
    """Refuse a cached property: a restored replica would recompute it."""
    for base in cls.__mro__:
        for name, value in vars(base).items():
            if isinstance(value, cached_property):
                refuse(
                    f"{cls.__qualname__}.{name}: a cached value is not kept, so replicas would "
                    "differ; use @property, or a field"
                )


def _check_dataclass(cls: Any) -> None:
    owner = cls.__qualname__
    check_nothing_cached(cls)
    if "__del__" in vars(cls):
        refuse(f"{owner}: __del__ runs at different moments on each replica; remove it")


@going_on()
def check_types(cls: type, *, is_last_try: bool = False, is_state: bool = False) -> None:
    """Check the types of all fields, recursively. Unless `is_last_try`, a type that is not defined
    yet ends the check without an error. It also marks a class that needs special encoding."""
    is_flat_message = "__message_id__" in vars(cls) and has_only_scalars(cls)
    if is_flat_message and is_last_try:
        return  # All its types were checked when it was defined.
    allows_undeclared = is_state and Definitions.rules.graphs_kept
    seen: set[type] = {Undeclared} if allows_undeclared else set()
    if takes_models(cls):
        seen.add(_Sent)
    try:
        prepare_annotations(cls, may_be_open=allows_undeclared)
        if not is_flat_message:
            _check_type(msgspec.inspect.type_info(cls), cls.__qualname__, seen)
    except NameError as error:
        if not is_last_try:
            return
        raise DefinitionError(
            f"{cls.__qualname__}: a field's type is not defined at module level: {error}; define "
            "or import it there, and not only for type checkers"
        ) from error
    except (DefinitionError, TypeError) as error:
        # A TypeError comes from msgspec, and names no field. Find the most precise error: that of a
        # generic field, our own, that of a single field, or else msgspec's with a remedy.
        if where := next(generic_fields(cls), None):
            raise DefinitionError(f"{where}: {GENERIC}") from error
        if isinstance(error, DefinitionError):
            raise
        if not _refuse_by_field(cls, seen):
            raise DefinitionError(f"{cls.__qualname__}: {error}; {_remedy_for(error)}") from error
    if Table in seen and "__message_id__" in vars(cls):
        raise DefinitionError(f"{cls.__qualname__}: a Table is for state; in a message, use a dict")
    # The encoder (codec/integers.py) reads these attributes. `__lowered__` converts the values
    # under `Any` before they are encoded, and `Untyped.exists` says that some class has either
    # attribute.
    if any(map(is_model, seen)):
        cast(Any, cls).__holds_models__ = Untyped.exists = True
    if Untyped in seen:
        cast(Any, cls).__lowered__ = staticmethod(lowered)
        Untyped.exists = True


def _remedy_for(error: TypeError) -> str:
    """Return the remedy for a type that msgspec rejects. Only the error's text tells the cause."""
    remedies = (remedy for word, remedy in UNSUPPORTED.items() if word in str(error))
    return next(remedies, UNION_REMEDY)


def _refuse_by_field(cls: type, seen: set[type]) -> bool:
    """Check each field of a class that msgspec has rejected, so that the error can name the field.
    Returns whether msgspec rejects any field alone."""
    try:
        hints = get_type_hints(cls, include_extras=True)
    except NameError, TypeError:
        return False
    described: list[msgspec.inspect.Field] = []
    names = [name for name in field_names(cls) if name in hints] if is_record(cls) else []
    for name in names:
        try:
            info = msgspec.inspect.type_info(hints[name])
        except TypeError as error:
            _refuse_field(cls, name, f"{cls.__qualname__}.{name}: {error}; {_remedy_for(error)}")
        else:
            described.append(msgspec.inspect.Field(name, name, info))
    for field in described:
        _check_field(cls, field, seen)
    return len(described) < len(names)


def _refuse_field(cls: type, name: str, problem: str) -> None:
    """Refuse a field, and point to its line. A class that leftfold has generated has no source, so
    the error then points to its method."""
    has_source = cls.__name__.isidentifier() and _native.Arguments not in cls.__mro__
    location = place_of_field(cls, name) if has_source and is_for_an_author() else None
    refuse(problem, at=location)


def _admits_any(info: msgspec.inspect.Type, seen: set[type]) -> bool:
    """Return whether a type is `Any`, and `Any` is allowed here. For a message, record that in
    `seen`."""
    if not isinstance(info, msgspec.inspect.AnyType):
        return False
    if _Sent in seen:
        seen.add(Untyped)
    return _Sent in seen or Undeclared in seen


def _check_type(info: msgspec.inspect.Type, where: str, seen: set[type]) -> None:
    """Raise DefinitionError if a type, or any type inside it, is not allowed. `where` names the
    field.

    The cases, in order: a leaf passes, and a class with fields has each field checked. For a set, a
    dict or a Table, the members or keys are checked first. Then each type inside a container is
    checked in turn, and what is no container either is refused.
    """
    # A custom type is one that msgspec does not know, such as a Table or a union of classes.
    is_custom = isinstance(getattr(info, "type", info), msgspec.inspect.CustomType)
    # An enum of tuples may be sent, although it has the note of an undeclared value. It is the only
    # custom type with that note (tuple_enums.py).
    is_sent_enum = is_custom and _Sent in seen
    note = note_on(info)
    if note and Undeclared not in seen and not is_sent_enum:
        raise DefinitionError(f"{where}: only the state can hold a {note.text}: {MESSAGE_REMEDY}")
    info = expanded(info)
    if isinstance(info, LEAVES) or _admits_any(info, seen):
        return
    if is_model(getattr(info, "cls", None)) and _Sent not in seen:
        raise DefinitionError(f"{where}: a model is refused here: {REMEDIES['BaseModel']}")
    if isinstance(info, NamedTupleType | TypedDictType):
        if get_origin(info.cls):
            raise DefinitionError(f"{where}: {GENERIC}")
        if isinstance(info, NamedTupleType) and _holds(info, info.cls):
            raise DefinitionError(f"{where}: a NamedTuple cannot hold itself; use a dataclass")
        if info.cls not in seen:
            for field in info.fields:
                seen.add(info.cls)
                _check_field(info.cls, field, seen)
        return
    if isinstance(info, msgspec.inspect.DataclassType):
        _check_record(info, where, seen)
        return
    if isinstance(info, SETS):
        _check_type(info.item_type, where, seen)
        _check_member(info.item_type, where, ())
    if isinstance(info, msgspec.inspect.DictType):
        if isinstance(expanded(info.key_type), NamedTupleType):
            _check_type(info.key_type, where, seen)
        _check_dict_keys(info, where)
    if is_custom and not table_hint(info):
        _check_plain_keys(info, where, set())
    if hint := table_hint(info):
        if len(get_args(hint)) != 2 or get_args(hint)[0] not in (str, bytes, int):
            raise DefinitionError(f"{where}: write Table[K, V], with str, bytes or int for K")
        if isinstance(get_args(hint)[1], str):
            raise DefinitionError(f'{where}: put the whole type in quotes, "Table[K, V]"')
        seen.add(Table)
        info = msgspec.inspect.type_info(hint)
    inner_types = list(_inner_types(info))
    if not inner_types:
        raise DefinitionError(f"{where}: {_refusal_of(info)}")
    for inner in inner_types:
        _check_type(inner, where, seen)


def _check_dict_keys(info: msgspec.inspect.DictType, where: str) -> None:
    """Refuse a type of keys that cannot be decoded, or of which two keys could become one."""
    if not _is_key(info.key_type):
        raise DefinitionError(
            f"{where}: a key cannot be a union of classes, a dataclass or a set; use a tuple"
        )
    if problem := _merged_keys(info.key_type):
        if isinstance(info, MappingType):
            raise DefinitionError(f"{where}: {problem}. {MERGED_KEYS_REMEDY}")
        # Older code in a log may have such a dict.
        refuse_new_code(f"{where}: {problem}", MERGED_KEYS_REMEDY)


def _refusal_of(info: msgspec.inspect.Type) -> str:
    """Explain the refusal of a type that is neither a leaf nor a container."""
    name, fallback_remedy = type(info).__name__, ANY_REMEDY
    if isinstance(info, msgspec.inspect.CustomType):
        cls: Any = get_origin(info.cls) or info.cls
        name = getattr(cls, "__name__", name)
        if getattr(cls, "__module__", "") == "numpy":
            fallback_remedy = NUMPY_REMEDY
        elif list in getattr(cls, "__mro__", ()):
            fallback_remedy = "declare a list, or in the state derive from collections.UserList"
        elif is_plain_class(cls):
            fallback_remedy = f"only an actor's fields can hold a plain class; {MESSAGE_REMEDY}"
    is_of_model = is_model(getattr(info, "cls", None))
    remedy = REMEDIES.get("BaseModel" if is_of_model else name, fallback_remedy)
    return f"{name.removesuffix('Type')} is refused: {remedy}"


def _check_record(info: msgspec.inspect.DataclassType, where: str, seen: set[type]) -> None:
    """Check a dataclass or an attrs class, and its fields, unless it has been seen before."""
    if info.cls in seen:
        return
    seen.add(info.cls)
    if Undeclared not in seen and _is_actor_with_undeclared_values(info):
        raise DefinitionError(
            f"{where}: the actor {info.cls.__qualname__} holds objects that only the state can; "
            "send a dataclass with what the receiver needs"
        )
    if (origin := get_origin(info.cls)) and "__is_parametrized__" not in vars(origin):
        raise DefinitionError(f"{where}: {GENERIC}")
    if attrs.has(info.cls):
        check_fields(info.cls, info.cls.__qualname__, is_ordinary=True)
    else:
        _check_dataclass(get_origin(info.cls) or info.cls)
    for field in info.fields:
        if table_hint(field.type) and _makes_dict(field.default_factory):
            raise DefinitionError(
                f"{info.cls.__qualname__}.{field.name}: the default is a dict; write `= Table()`"
            )
        _check_field(info.cls, field, seen)


def _check_field(cls: type, field: msgspec.inspect.Field, seen: set[type]) -> None:
    """Check the type of one field, and report a mistake at that field's line."""
    where = f"{cls.__qualname__}.{field.name}"
    try:
        _check_type(field.type, where, seen)
    except DefinitionError as error:
        is_generic = not get_origin(cls) and where in generic_fields(cls)
        problem = f"{where}: {GENERIC}" if is_generic else str(error)
        _refuse_field(get_origin(cls) or cls, field.name, problem)


def _is_actor_with_undeclared_values(info: msgspec.inspect.DataclassType) -> bool:
    """Return whether a class is an actor that has a field with undeclared values."""
    return hasattr(info.cls, "__actor__") and any(note_on(field.type) for field in info.fields)


def _holds(info: msgspec.inspect.Type, cls: type, above: tuple[object, ...] = ()) -> bool:
    """Return whether a NamedTuple class is inside a type, other than within a record or a
    TypedDict. `above` has the NamedTuples that the search is in, which it does not enter again."""
    for inner in map(expanded, _inner_types(info)):
        named_tuple = inner.cls if isinstance(inner, NamedTupleType) else None
        if named_tuple is cls:
            return True
        if named_tuple in above:
            continue
        if _holds(inner, cls, (*above, named_tuple) if named_tuple else above):
            return True
    return False


def _check_member(info: msgspec.inspect.Type, where: str, ancestors: tuple[type, ...]) -> None:
    """Refuse set members that are mutable or have no order (codec/set_order.py)."""
    info = expanded(info)
    if isinstance(info, msgspec.inspect.DataclassType) and not isinstance(info, TypedDictType):
        cls = get_origin(info.cls) or info.cls
        if not is_frozen(cls) or cls.__eq__ is object.__eq__:
            raise DefinitionError(
                f"{where}: the members of a set must be frozen and compare by value; make "
                f"{cls.__qualname__} a @dataclass(frozen=True), or use a list"
            )
        if cls not in ancestors:  # A class may hold itself.
            for field in info.fields:
                _check_member(field.type, where, (*ancestors, cls))
    elif isinstance(info, NO_MEMBERS):
        name = type(info).__name__.removesuffix("Type")
        raise DefinitionError(
            f"{where}: sets are kept sorted, and a {name} has no reliable order; use a list, or "
            "members such as int, str, enums and tuples of them"
        )
    else:
        for part in _inner_types(info):
            _check_member(part, where, ancestors)


def _is_key(info: msgspec.inspect.Type) -> bool:
    """Tell whether a type may be the key of a dict. Upcasters and large integers need the state as
    plain values, where an object cannot be a key. attrs classes are still allowed, because existing
    applications may use them."""
    is_custom = isinstance(getattr(info, "type", info), msgspec.inspect.CustomType)
    info = expanded(info)
    if isinstance(info, msgspec.inspect.DataclassType):
        return attrs.has(info.cls)
    if is_custom and any(_inner_types(info)):  # For example, a union of classes.
        return False
    return not isinstance(info, SETS) and all(map(_is_key, _inner_types(info)))


def _merged_keys(key: msgspec.inspect.Type) -> str | None:
    """Describe two keys of this type that would become one when they are decoded without types, or
    return None. For example, an enum member with the value 1 becomes equal to True."""
    inner_types = [expanded(inner) for inner in _inner_types(expanded(key))]
    # Only the alternatives of a union can collide. In a tuple, each position is searched alone.
    alternatives = inner_types if isinstance(expanded(key), msgspec.inspect.UnionType) else []
    kinds = set(map(type, alternatives))
    literals = (one.values for one in alternatives if isinstance(one, msgspec.inspect.LiteralType))
    allowed_bools = [value for values in literals for value in values if type(value) is bool]
    if msgspec.inspect.BoolType in kinds:
        allowed_bools += [False, True]
    for enum in (inner.cls for inner in inner_types if isinstance(inner, msgspec.inspect.EnumType)):
        if issubclass(enum, int):
            continue  # An IntEnum's member equals its number, so the two are one key already.
        for member in enum:
            if type(member.value) is int and msgspec.inspect.FloatType in kinds:
                return f"the keys {member} and {member.value}.0 can become one"
            if member.value in allowed_bools:
                return f"the keys {member} and {bool(member.value)} can become one"
    return next(filter(None, map(_merged_keys, inner_types)), None)


def _has_class(info: msgspec.inspect.Type) -> bool:
    info = expanded(info)
    return isinstance(info, msgspec.inspect.DataclassType) or any(
        map(_has_class, _inner_types(info))
    )


def _check_plain_keys(info: msgspec.inspect.Type, where: str, seen: set[type]) -> None:
    """Refuse objects as the keys of a dict inside a union of classes or a `Collection`. Those are
    first decoded without types, where an object cannot be a key."""
    info = described(getattr(info, "type", info))
    if isinstance(info, NamedTupleType) and _holds(info, info.cls):
        return  # `_check_type` refuses it.
    if isinstance(info, msgspec.inspect.DictType) and _has_class(info.key_type):
        raise DefinitionError(
            f"{where}: inside a union of classes or a `collections` type, use a tuple as a dict's key"
        )
    if isinstance(info, msgspec.inspect.DataclassType) and info.cls not in seen:
        seen.add(info.cls)
        for field in info.fields:
            _check_plain_keys(field.type, f"{info.cls.__qualname__}.{field.name}", seen)
    for part in _inner_types(info):
        _check_plain_keys(part, where, seen)


def _makes_dict(factory: Any) -> bool:
    if isinstance(factory, DefaultValue):
        return isinstance(factory(), dict)
    return dict in (factory, get_origin(factory))


def _inner_types(info: msgspec.inspect.Type) -> Iterator[msgspec.inspect.Type]:
    """Yield the types inside a container type, and nothing for a type that is refused."""
    if isinstance(info, msgspec.inspect.UnionType):
        yield from info.types
    elif isinstance(info, (msgspec.inspect.ListType, msgspec.inspect.VarTupleType, *SETS)):
        yield info.item_type
    elif isinstance(info, msgspec.inspect.TupleType):
        yield from info.item_types
    elif isinstance(info, msgspec.inspect.DictType):
        yield info.key_type
        yield info.value_type
