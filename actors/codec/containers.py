"""Supports `deque`, `defaultdict`, `Counter`, `NamedTuple` and `TypedDict` in fields. Each is
encoded as a list, a dict, a tuple or a class.

msgspec does not know the first three. To it each is a custom type, a subclass of `Collection`, which
fields/annotations.py puts in the place of the annotation. A deque's `maxlen` and a defaultdict's
factory are not encoded: they belong to the field, and `Collection.check` refuses a value with others.

`described` gives each of the five, and `ZoneInfo`, a description of its own. That is a subclass of
msgspec's description of the encoding: `DequeType` is a `ListType`, for example. So code that reads
types needs a special case only where the type differs from its encoding.
"""

from collections import Counter, defaultdict, deque
from types import FunctionType
from typing import Any, ClassVar, cast, get_origin
from zoneinfo import ZoneInfo

from msgspec import inspect

from ..protocol.entry_rules import RUNNING_ENTRY
from .model_texts import is_model_text
from .records import GIVEN

COLLECTIONS = (deque, defaultdict, Counter)
FACTORY_LEVELS_MAX = 8
"""How many levels of two nested factories are compared. A tree's factory makes defaultdicts without
end."""


class _AcceptsValues(type):
    def __instancecheck__(cls, instance: object) -> bool:
        return True  # msgspec checks this on the result of `build`.


class Collection(metaclass=_AcceptsValues):
    """Stands for one declared deque, defaultdict or Counter. It has no instances."""

    cls: ClassVar[type]
    plain: ClassVar[Any]
    """The list or dict type as which the collection is encoded."""
    maxlen: ClassVar[int | None] = None
    factory: ClassVar[Any] = None
    is_state: ClassVar[bool] = True
    """Whether the collection is in the state. A message holds only the items, so it takes any
    `maxlen` and any factory."""

    @classmethod
    def build(cls, items: Any = ()) -> Any:
        """Make the collection from the items of a list or a dict."""
        if cls.cls is deque:
            return deque[Any](items, cls.maxlen)
        return (
            Counter[Any](items) if cls.cls is Counter else defaultdict[Any, Any](cls.factory, items)
        )

    @classmethod
    def check(cls, value: Any) -> None:
        """Raise TypeError if a restore would give this value another behavior."""
        if cls.cls is deque and value.maxlen != cls.maxlen:
            raise TypeError(
                f"its maxlen is {value.maxlen}, and its field's is {cls.maxlen}: create it with "
                f"maxlen={cls.maxlen}, or set the field's maxlen in its default or with "
                "Annotated[deque[T], MaxLen(n)]"
            )
        if cls.cls is defaultdict and not _is_alike(value.default_factory, cls.factory):
            raise TypeError(
                "its default_factory is not that of its field: use the same one in the field's "
                "default, and no local variables in it"
            )


def _is_alike(given: Any, declared: Any, levels: int = FACTORY_LEVELS_MAX) -> bool:
    """Return whether two factories of a defaultdict behave alike. A closure must have the declared
    code. Other factories are compared by what they make, down to `levels` nested defaultdicts."""
    if given is declared or given is None or declared is None:
        return given is declared
    if getattr(given, "__closure__", None):
        return given.__code__ is getattr(declared, "__code__", None)
    compares_deeply = RUNNING_ENTRY.rules.inner_factories_compared
    if compares_deeply and _is_same_function(given, declared):
        return True
    made, expected = given(), declared()
    if compares_deeply and type(made) is type(expected) is defaultdict:
        inner_given, inner_declared = made.default_factory, expected.default_factory
        if repr({**made}) != repr({**expected}):
            return False
        return levels == 0 or _is_alike(inner_given, inner_declared, levels - 1)
    return type(made) is type(expected) and repr(made) == repr(expected)


def _is_same_function(given: Any, declared: Any) -> bool:
    """Compare two functions by their code, since each run of a `lambda` expression makes another
    object, and so does a restore."""
    return (
        type(given) is type(declared) is FunctionType
        and given.__code__ == declared.__code__
        and given.__globals__ is declared.__globals__
        and not (given.__defaults__ or given.__kwdefaults__)
    )


def is_collection(hint: object) -> bool:
    """Return whether a type hint stands for a deque, a defaultdict or a Counter."""
    return type(hint) is _AcceptsValues


def is_encoded_deque(cls: type) -> bool:
    """Return whether values of this class are deques, and may be encoded."""
    return issubclass(cls, deque) and RUNNING_ENTRY.encodes_deques


def is_named_tuple(cls: Any) -> bool:
    """Return whether this is a NamedTuple class."""
    return hasattr(cls, "_fields") and tuple in getattr(cls, "__mro__", ())


def is_typed_dict(cls: Any) -> bool:
    """Return whether this is a TypedDict, from `typing` or from `typing_extensions`."""
    return hasattr(cls, "__required_keys__") and dict in getattr(cls, "__mro__", ())


class DequeType(inspect.ListType):
    """A deque."""

    collection: type[Collection] = Collection


class MappingType(inspect.DictType):
    """A defaultdict or a Counter."""

    collection: type[Collection] = Collection


class NamedTupleType(inspect.TupleType):
    """A NamedTuple."""

    cls: type
    fields: tuple[inspect.Field, ...]


class TypedDictType(inspect.DataclassType):
    """A TypedDict. Its values are dicts, which may lack the fields that are not required."""


class ZoneType(inspect.StrType):
    """A ZoneInfo, which is encoded as its name."""


def described(info: inspect.Type) -> inspect.Type:
    """Return this file's description of a type if it has one, and otherwise msgspec's."""
    if isinstance(info, inspect.NamedTupleType):
        return NamedTupleType(tuple(field.type for field in info.fields), info.cls, info.fields)
    if isinstance(info, inspect.TypedDictType):
        # msgspec sorts the fields by name, and a web page would send them in that order.
        names = list((get_origin(info.cls) or info.cls).__annotations__)
        fields = sorted(info.fields, key=lambda field: names.index(field.name))
        return TypedDictType(info.cls, tuple(fields))
    if isinstance(info, inspect.CustomType) and info.cls is ZoneInfo:
        return ZoneType()
    if isinstance(info, inspect.DataclassType) and hasattr(info.cls, GIVEN):
        # This is a pydantic model. Hide GIVEN, the field that lists which of its fields were set.
        fields = (field for field in info.fields if field.name != GIVEN)
        return inspect.DataclassType(info.cls, tuple(fields))
    if isinstance(info, inspect.CustomType) and is_model_text(info.cls):
        # This stands for pydantic's SecretStr or one of its URLs (model_texts.py).
        return cast(Any, info.cls).info
    if not (isinstance(info, inspect.CustomType) and is_collection(info.cls)):
        return info
    collection = cast(type[Collection], info.cls)
    # Describe the collection as its list or dict type does, and cache that on its class.
    if "_described" not in vars(collection):
        plain: Any = inspect.type_info(collection.plain)
        parts = {name: getattr(plain, name) for name in plain.__struct_fields__}
        kind = DequeType if collection.cls is deque else MappingType
        cast(Any, collection)._described = kind(**parts, collection=collection)
    return vars(collection)["_described"]
