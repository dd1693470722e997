"""Checks whether values survive serialization unchanged.

Equal bytes are not enough. A tuple in a list field, a defaultdict and a value of a subclass have
the same bytes and come back as something else, and one mutable object in two places comes back as
two. So live and decoded values are compared type by type, a *column* at a time: a list with the
same field of many objects. That costs no Python call for each value. A mutable object with more
than one reference is remembered, in case it appears again. If something differs, `fault` finds the
innermost value that changes.

The file has two halves. `same_types` and `Seen` are the quick check, which only says yes or no.
`fault` and `shared` go value by value, and word an error that names the path to the culprit. A
*record* is an instance of a class with declared fields.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import chain, cycle, repeat
from operator import attrgetter, methodcaller
from sys import getrefcount
from typing import Any, cast, get_args, get_origin, get_type_hints

from attrs import Factory, define

from ..codec.integers import encode
from ..codec.message_codec import KINDS
from ..codec.records import field_names, is_frozen, is_record
from ..codec.set_order import in_order
from ..codec.unions import is_tagged_union
from ..fields.hooks import state_decoder
from ..protocol.plain_text import shown
from ..table import Table

SCALARS = frozenset((int, str, bytes, bool, float, type(None)))
MISSING = object()

SeenPaths = dict[int, tuple[str, object]]
"""Objects and their paths, by id. The objects are kept alive, because a Table reuses free
instances."""


def _count_sole_references() -> int:
    """What `getrefcount`, called from C, returns for an object in one container and one column."""
    holder = {0: object()}
    column = list(holder.values())
    return next(map(getrefcount, column))


SOLE_REFERENCES = _count_sole_references()
"""The reference count of an object that nothing shares."""


@define(eq=False)
class Seen:
    """The mutable objects seen so far that have more than one reference. They are kept alive, so
    that their ids are not reused."""

    by_id: dict[int, object] = Factory(dict[int, object])

    def add(self, column: list[Any], holders: int) -> bool:
        """Add the objects of a column. False if one was added before.

        `holders` is the number of columns in which the caller keeps these objects. Each column adds
        a reference, which must not be mistaken for sharing.
        """
        references = list(map(getrefcount, column))
        unshared_count = SOLE_REFERENCES + holders - 1
        if max(references) <= unshared_count:
            return True
        for value, count in zip(column, references, strict=True):
            if count > unshared_count:
                if id(value) in self.by_id:
                    return False
                self.by_id[id(value)] = value
        return True


def same_types(live: list[Any], decoded: list[Any], seen: Seen | None) -> bool:
    """Whether two columns with equal bytes have equal types, and hold nothing that is in `seen`."""
    if not live:
        return True
    types = list(map(type, live))
    classes = set(types)
    # A list, dict or set in the state is *tracked*: it has a subclass that logs its writes, marked
    # by `__shape__`. It is decoded as the plain class, which is no difference.
    if any(hasattr(cls, "__shape__") for cls in classes):
        types = list(map(class_of, live))
        classes = set(types)
    if types != list(map(type, decoded)):
        return False
    for cls in classes - SCALARS:
        live_values, decoded_values, holders = live, decoded, 1
        if len(classes) > 1:
            live_values = [value for value in live if class_of(value) is cls]
            decoded_values = [value for value in decoded if type(value) is cls]
            holders = 2  # `live` and `live_values` both refer to each object.
        if seen is not None and is_mutable(cls) and not seen.add(live_values, holders):
            return False
        if not _same_types_within(cls, live_values, decoded_values, seen):
            return False
    return True


def class_of(value: object) -> type[Any]:
    """A value's class; for a tracked list, dict or set, the plain one (declared/shape.c)."""
    cls = cast(type[Any], type(value))
    return cls.__mro__[1] if "__shape__" in vars(cls) else cls


def _same_types_within(cls: type, live: list[Any], decoded: list[Any], seen: Seen | None) -> bool:
    """Compare the contents of values of one class, as `same_types` does."""
    if is_record(cls):
        for name in field_names(cls):
            get = attrgetter(name)
            if not same_types(list(map(get, live)), list(map(get, decoded)), seen):
                return False
        return True
    if issubclass(cls, set | frozenset):
        # Equal sets may iterate in different orders, so sort them to pair their members.
        live = [in_order(list(members)) for members in live]
        decoded = [in_order(list(members)) for members in decoded]
        seen = None  # Members cannot change.
    elif not issubclass(cls, dict | Table | list | tuple | deque):
        return True
    # Join the items of all containers into one column. For mappings these are the keys, and the
    # values follow.
    flat = chain.from_iterable
    if not same_types(list(flat(live)), list(flat(decoded)), seen):
        return False
    if not issubclass(cls, dict | Table):
        return True
    values: Any = methodcaller("values")
    return same_types(list(flat(map(values, live))), list(flat(map(values, decoded))), seen)


def is_mutable(cls: type[Any]) -> bool:
    """Whether instances can change, and so must not be shared. Messages and frozen records may
    be."""
    if is_record(cls):
        return "__message_id__" not in vars(cls) and not is_frozen(cls)
    return issubclass(cls, dict | Table | list | set | deque)


def fault(declared: Any, value: Any, path: str, outer: dict[int, Any] | None = None) -> str | None:
    """The innermost value that does not survive serialization, and why; None if all do. Raises
    RecursionError for a cycle. `outer`: the declared types of the enclosing values, by their id."""
    if value is MISSING:
        return f"{path} is missing"
    reason = _mismatch(declared, value)
    if reason is None:
        return None
    outer = {} if outer is None else outer
    if outer.get(id(value), MISSING) == declared:
        # The value contains itself. Raise now, since reaching Python's limit would take quadratic
        # time.
        raise RecursionError
    outer[id(value)] = declared
    # Blame a part if one is at fault, and otherwise the value itself.
    for (step, part), part_type in zip(parts_of(value), _part_types(declared, value), strict=False):
        problem = fault(part_type, part, path + step, outer)
        if problem is not None:
            return problem
    return f"{path} is {shown(value)}, {reason}"


def shared(value: Any, path: str, seen: SeenPaths) -> str | None:
    """Describe two paths that lead to the same mutable object; None if there are none. `seen` holds
    the paths visited so far, by object id."""
    if is_mutable(cast(type[Any], type(value))):
        first_path, _ = seen.setdefault(id(value), (path, value))
        if first_path != path:
            return f"{path} and {first_path} are one object, which would become two: copy it"
    for step, part in parts_of(value):
        # Skip scalars, for speed: the test harness `Folded` runs this after each command.
        if type(part) in KINDS:
            continue
        problem = shared(part, path + step, seen)
        if problem is not None:
            return problem
    return None


def _mismatch(declared: Any, value: Any) -> str | None:
    """Why a value does not survive serialization as its declared type; None if it does."""
    if is_tagged_union(declared):
        # A member of a union is written with a tag that names its class. The container adds that
        # tag, so check the value inside a list.
        return _mismatch(list[declared], [value])
    try:
        body = encode(value)
    except Exception as error:  # noqa: BLE001 (an encoder may call the application's code)
        return f"which cannot be encoded: {error}"
    if declared is Any:
        return None
    try:
        decoded = state_decoder(declared)(body)
    except Exception as error:  # noqa: BLE001 (a validator may raise anything)
        return f"of type {type(value).__name__}, which cannot be decoded again: {error}"
    if class_of(value) is not type(decoded):
        return f"of type {type(value).__name__}, and comes back as {type(decoded).__name__}"
    if encode(decoded) != body:
        return f"and comes back as {shown(decoded)}"
    if not same_types([value], [decoded], None):
        return "and holds values that come back with another type"
    return None


def parts_of(value: Any) -> Iterator[tuple[str, Any]]:
    """The fields, keys and items of a value, each with its path."""
    cls = class_of(value)
    if is_record(cls):
        for name in field_names(cls):
            yield f".{name}", getattr(value, name, MISSING)
    elif isinstance(value, dict | Table):
        for key, item in cast(dict[Any, Any], value).items():
            text = shown(key)
            yield f": the key {text}", key
            yield f"[{text}]", item
    elif isinstance(value, list | tuple | deque):
        for number, item in enumerate(cast(list[Any], value)):
            yield f"[{number}]", item


def _part_types(declared: Any, value: Any) -> Iterable[Any]:
    """The declared types of `parts_of(value)`, with `Any` where one is not known. The sequence may
    be endless."""
    cls = class_of(value)
    if is_record(cls):
        try:
            hints = get_type_hints(cls)
        except NameError:
            hints = {}
        return [hints.get(name, Any) for name in field_names(cls)]
    # The container's type is `declared` itself, or a member of it if that is a union.
    options = [declared, *get_args(declared)]
    item_types = next((get_args(option) for option in options if get_origin(option) is cls), ())
    if issubclass(cls, dict | Table):
        return cycle(item_types if len(item_types) == 2 else [Any])  # Keys and values alternate.
    has_type_per_item = (
        issubclass(cls, list | tuple | deque)
        and len(item_types) == len(value)
        and Ellipsis not in item_types
    )
    if has_type_per_item:
        return item_types
    return repeat(item_types[0] if item_types else Any)
