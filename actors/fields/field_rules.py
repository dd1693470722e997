"""Checks the fields of a message or an actor, when its class is defined.

A type whose values msgspec would not decode as they were is refused here, with a remedy, before
anything is written. A class with forward references is checked again when the App is created.

The checks pass along a set, `seen`, of the classes that they have visited. It also holds markers.
`Undeclared` and `_Sent` go in at the start, and allow undeclared values or pydantic models. `Table`
and `Untyped` are added when the check finds a Table, or `Any` in a message.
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
from .open_hints import Undeclared, is_plain_class, lacks_type, note_on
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
    holders = {field.name: base for base in reversed(records) for field in attrs.fields(base)}
    for name, holder in holders.items():
        nearer = cls.__mro__[: cls.__mro__.index(holder)]
        owner = next((base for base in nearer if name in vars(base)), None)
        if owner is not None and owner not in records and _is_code(owner, name):
            refuse_new_code(
                f"{owner.__qualname__}.{name} would be ignored in {cls.__qualname__}, since "
                f"{holder.__qualname__} has a field of that name",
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
    stored, own = {field.name for field in dataclasses.fields(cast(Any, base))}, {*field_names(cls)}
    if stored == own:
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
    yet ends the check without an error."""
    is_flat_message = "__message_id__" in vars(cls) and has_only_scalars(cls)
    if is_flat_message and is_last_try:
        return  # All its types were checked when it was defined.
    may_be_open = is_state and Definitions.rules.graphs_kept
    seen: set[type] = {Undeclared} if may_be_open else set()
    if takes_models(cls):
        seen.add(_Sent)
    try:
        prepare_annotations(cls, may_be_open=may_be_open)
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
        if where := next(generic_fields(cls), None):
            raise DefinitionError(f"{where}: {GENERIC}") from error
        if isinstance(error, DefinitionError):
            raise
        if not _refuse_by_field(cls, seen):
            raise DefinitionError(f"{cls.__qualname__}: {error}; {_remedy_for(error)}") from error
    if Table in seen and "__message_id__" in vars(cls):
        raise DefinitionError(f"{cls.__qualname__}: a Table is for state; in a message, use a dict")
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
    is_written = cls.__name__.isidentifier() and _native.Arguments not in cls.__mro__
    refuse(problem, at=place_of_field(cls, name) if is_written and is_for_an_author() else None)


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
    is_custom = isinstance(getattr(info, "type", info), msgspec.inspect.CustomType)
    # Only tuple_enums.py puts such a note on a custom type.
    is_sent_enum = is_custom and _Sent in seen
    if (note := note_on(info)) and Undeclared not in seen and not is_sent_enum:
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
        for field in () if info.cls in seen else info.fields:
            seen.add(info.cls)
            _check_field(info.cls, field, seen)
        return
    if isinstance(info, msgspec.inspect.DataclassType):
        _check_record(info, where, seen)
        return
    if isinstance(info, SETS):
        _check_type(info.item_type, where, seen)
        _check_member(info.item_type, where, ())
    if isinstance(info, msgspec.inspect.DictType) and isinstance(
        expanded(info.key_type), NamedTupleType
    ):
        _check_type(info.key_type, where, seen)
    if isinstance(info, msgspec.inspect.DictType) and not _is_key(info.key_type):
        raise DefinitionError(
            f"{where}: a key cannot be a union of classes, a dataclass or a set; use a tuple"
        )
    if isinstance(info, msgspec.inspect.DictType) and (problem := _merged_keys(info.key_type)):
        if isinstance(info, MappingType):
            raise DefinitionError(f"{where}: {problem}. {MERGED_KEYS_REMEDY}")
        # Older code in a log may have such a dict.
        refuse_new_code(f"{where}: {problem}", MERGED_KEYS_REMEDY)
    if is_custom and not table_hint(info):
        _check_plain_keys(info, where, set())
    if hint := table_hint(info):
        if len(get_args(hint)) != 2 or get_args(hint)[0] not in (str, bytes, int):
            raise DefinitionError(f"{where}: write Table[K, V], with str, bytes or int for K")
        if isinstance(get_args(hint)[1], str):
            raise DefinitionError(f'{where}: put the whole type in quotes, "Table[K, V]"')
        seen.add(Table)
        info = msgspec.inspect.type_info(hint)
    parts = list(_parts(info))
    if not parts:
        raise DefinitionError(f"{where}: {_refusal_of(info)}")
    for part in parts:
        _check_type(part, where, seen)


def _refusal_of(info: msgspec.inspect.Type) -> str:
    """Explain the refusal of a type that is neither a leaf nor a container."""
    name, usual = type(info).__name__, ANY_REMEDY
    if isinstance(info, msgspec.inspect.CustomType):
        cls: Any = get_origin(info.cls) or info.cls
        name = getattr(cls, "__name__", name)
        if getattr(cls, "__module__", "") == "numpy":
            usual = NUMPY_REMEDY
        elif list in getattr(cls, "__mro__", ()):
            usual = "declare a list, or in the state derive from collections.UserList"
        elif is_plain_class(cls):
            usual = f"only an actor's fields can hold a plain class; {MESSAGE_REMEDY}"
    is_of_model = is_model(getattr(info, "cls", None))
    remedy = REMEDIES.get("BaseModel" if is_of_model else name, usual)
    return f"{name.removesuffix('Type')} is refused: {remedy}"


def _check_record(info: msgspec.inspect.DataclassType, where: str, seen: set[type]) -> None:
    """Check a dataclass or an attrs class, and its fields, unless it has been seen before."""
    if info.cls in seen:
        return
    seen.add(info.cls)
    if Undeclared not in seen and _is_actor_with_open_places(info):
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
    where = f"{cls.__qualname__}.{field.name}"
    try:
        _check_type(field.type, where, seen)
    except DefinitionError as error:
        is_generic = not get_origin(cls) and where in generic_fields(cls)
        problem = f"{where}: {GENERIC}" if is_generic else str(error)
        _refuse_field(get_origin(cls) or cls, field.name, problem)


def _is_actor_with_open_places(info: msgspec.inspect.DataclassType) -> bool:
    """Return whether a class is an actor that has a field with undeclared values."""
    return hasattr(info.cls, "__actor__") and any(note_on(field.type) for field in info.fields)


def _holds(info: msgspec.inspect.Type, cls: type, above: tuple[object, ...] = ()) -> bool:
    """Return whether this class is inside a type, other than within a record or a TypedDict."""
    for part in map(expanded, _parts(info)):
        own = part.cls if isinstance(part, NamedTupleType) else None
        if own is cls or (own not in above and _holds(part, cls, (*above, own) if own else above)):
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
        for field in () if cls in ancestors else info.fields:
            _check_member(field.type, where, (*ancestors, cls))
    elif isinstance(info, NO_MEMBERS):
        name = type(info).__name__.removesuffix("Type")
        raise DefinitionError(
            f"{where}: sets are kept sorted, and a {name} has no reliable order; use a list, or "
            "members such as int, str, enums and tuples of them"
        )
    else:
        for part in _parts(info):
            _check_member(part, where, ancestors)


def _is_key(info: msgspec.inspect.Type) -> bool:
    """Tell whether a type may be the key of a dict. Upcasters and large integers need the state as
    plain values, where an object cannot be a key. attrs classes are still allowed, because existing
    applications may use them."""
    is_custom = isinstance(getattr(info, "type", info), msgspec.inspect.CustomType)
    info = expanded(info)
    if isinstance(info, msgspec.inspect.DataclassType):
        return attrs.has(info.cls)
    is_plain = not (is_custom and any(_parts(info))) and not isinstance(info, SETS)
    return is_plain and all(map(_is_key, _parts(info)))


def _merged_keys(key: msgspec.inspect.Type) -> str | None:
    """Describe two keys of this type that would become one when they are decoded without types, or
    return None. For example, an enum member with the value 1 becomes equal to True."""
    parts = [expanded(part) for part in _parts(expanded(key))]
    members = parts if isinstance(expanded(key), msgspec.inspect.UnionType) else []
    kinds = set(map(type, members))
    literals = (part.values for part in members if isinstance(part, msgspec.inspect.LiteralType))
    truths = [value for values in literals for value in values if type(value) is bool]
    truths += [False, True] if msgspec.inspect.BoolType in kinds else []
    for enum in (part.cls for part in parts if isinstance(part, msgspec.inspect.EnumType)):
        for member in () if issubclass(enum, int) else enum:  # An IntEnum's are one key already.
            if type(member.value) is int and msgspec.inspect.FloatType in kinds:
                return f"the keys {member} and {member.value}.0 can become one"
            if member.value in truths:
                return f"the keys {member} and {bool(member.value)} can become one"
    return next(filter(None, map(_merged_keys, parts)), None)


def _has_class(info: msgspec.inspect.Type) -> bool:
    info = expanded(info)
    return isinstance(info, msgspec.inspect.DataclassType) or any(map(_has_class, _parts(info)))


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
    for part in _parts(info):
        _check_plain_keys(part, where, seen)


def _makes_dict(factory: Any) -> bool:
    if isinstance(factory, DefaultValue):
        return isinstance(factory(), dict)
    return dict in (factory, get_origin(factory))


def _parts(info: msgspec.inspect.Type) -> Iterator[msgspec.inspect.Type]:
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
