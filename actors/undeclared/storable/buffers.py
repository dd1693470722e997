"""Makes writes to *buffers* undoable: bytearrays, and NumPy arrays of numbers or booleans.

Compiled code writes to their memory, where no write can be intercepted. So each stored buffer has a
`Record` with a copy of its committed content. A transaction compares the buffers of the actors that
it has touched with those copies at each savepoint and at its end, and logs the differences
(undeclared/tracking/buffers.c).

A buffer's *owner* is the number of the actor that holds it (../ownership/owners.h). Besides
`_RECORDS`, `_native.BUFFERS` lists the records by owner, and then by the buffer's `id`.

A snapshot stores a buffer as its `Parts`, so their format must never change. Each buffer comes back
with its own memory, so no two stored buffers may share any: that would be a *conflict*.
"""

import gc
import sys
from collections.abc import Iterable
from contextlib import suppress
from importlib import import_module
from typing import Any
from warnings import catch_warnings

from attrs import define

from ... import _native
from ...protocol.hidden_costs import Cost

NEW = 0
"""The owner of the buffers that the running command has stored."""
SWEPT_FROM_BYTES = 1 << 20
"""The least size of the new records that makes `_sweep_if_due` look for unused ones."""
RECORD_BYTES = 256
"""The estimated size of a record without its copy of the content."""
Parts = tuple[Any, ...]
"""A buffer's bytes. An array also has its dtype, its shape, its order, and whether it is
writable."""


def is_buffer_class(cls: type) -> bool:
    """Tell whether this is exactly bytearray or ndarray. The latter is recognized by name, since an
    app may import NumPy late, or never."""
    return cls is bytearray or (cls.__module__, cls.__name__) == ("numpy", "ndarray")


def parts_of(buffer: Any) -> Parts:
    """Copy all that a program can see of a buffer."""
    if type(buffer) is bytearray:
        return (bytes(buffer),)
    flags = buffer.flags
    order = "F" if flags.f_contiguous and not flags.c_contiguous else "C"
    return buffer.tobytes(order), buffer.dtype.str, buffer.shape, order, flags.writeable


def from_parts(parts: Parts) -> Any:
    """Make a buffer that has its own memory."""
    if len(parts) == 1:
        return bytearray(parts[0])
    numpy: Any = import_module("numpy")
    data, dtype, shape, order, is_writable = parts
    array = numpy.frombuffer(data, dtype).reshape(shape, order=order).copy(order)
    array.flags.writeable = is_writable
    return array


def check(buffer: Any, of_modules: Iterable[Any]) -> None:
    """Raise TypeError if a restart would not give this buffer back as it is. `of_modules` are the
    buffers that the app's modules hold."""
    # The kinds are bool, int, unsigned, float and complex. "g" and "G" are long doubles.
    if type(buffer) is not bytearray and (
        buffer.dtype.kind not in "biufc" or buffer.dtype.char in "gG"
    ):
        raise TypeError(
            f"an array of {buffer.dtype} cannot be stored: use numbers of at most 64 bits or "
            "booleans, or a list, as `tolist()` gives it"
        )
    if id(buffer) in _RECORDS and _RECORDS[id(buffer)].owner != NEW:
        return
    root = _root_of(buffer)
    if any(_root_of(each) is root and _can_change(each) for each in of_modules):
        raise TypeError(
            f"this {type(buffer).__name__} shares its memory with one in a module, and a restart "
            "would separate them: store its `.copy()`"
        )


def _can_change(buffer: Any) -> bool:
    return type(buffer) is bytearray or buffer.flags.writeable


def _root_of(buffer: Any) -> object:
    """Find the object that owns a buffer's memory."""
    while True:
        base = buffer.obj if type(buffer) is memoryview else getattr(buffer, "base", None)
        if base is None:
            return buffer
        buffer = base


# Conflicts


def find_conflict(placed: list[tuple[Any, int]], is_complete: bool) -> bool:
    """Look for shared memory among buffers, given as (buffer, owner) pairs.

    Without `is_complete`, the pairs are only some of the actors' buffers, and True means that there
    may be a conflict. With it, they are all the buffers of the touched actors. A conflict then
    raises TypeError, and the result is False otherwise.
    """
    by_root: dict[int, dict[tuple[int, int], Any]] = {}
    for buffer, owner in placed:
        # Buffers can share memory only if they have the same *root*, the object that owns the
        # memory.
        root = _root_of(buffer)
        record = _RECORDS.get(id(root))
        if not is_complete and record is not None and record.owner != NEW:
            # An actor already holds the root, and that pair may be missing from the list. So there
            # may be a conflict, unless the pair at hand is that very one.
            is_same_pair = root is buffer and record.owner == owner
            if not is_same_pair:
                return True
        by_root.setdefault(id(root), {})[id(buffer), owner] = buffer
    for group in (group for group in by_root.values() if len(group) > 1):
        if not is_complete:
            return True
        _refuse_two_owners(group.values())
        _refuse_overlap(group.values())
    return False


def _refuse_two_owners(buffers: Iterable[Any]) -> None:
    seen: set[int] = set()
    for buffer in buffers:
        if id(buffer) in seen:
            raise TypeError(
                f"two actors hold one {type(buffer).__name__}: move it, or give one of them its "
                "`.copy()`"
            )
        seen.add(id(buffer))


def _refuse_overlap(buffers: Iterable[Any]) -> None:
    """Raise TypeError if two views share memory. Only views whose ranges of addresses meet are
    compared, since each row of a large matrix may be stored as a view."""
    numpy: Any = import_module("numpy")
    bounds_of = import_module("numpy.lib.array_utils").byte_bounds
    # The views are taken by their first address. These are the earlier ones that end after the
    # start of the current one, each with its end.
    reaching: list[tuple[Any, int]] = []
    arrays: list[Any] = [numpy.asarray(each) for each in buffers]
    for array in sorted(arrays, key=bounds_of):
        start, end = bounds_of(array)
        reaching = [(other, its_end) for other, its_end in reaching if its_end > start]
        if any(numpy.shares_memory(array, other) for other, _ in reaching):
            raise TypeError(
                "two stored arrays share their memory, and a restart would separate them: store "
                "the `.copy()` of one, or take the view where it is used"
            )
        reaching.append((array, end))


# Records


@define(eq=False)
class Record:
    """A stored buffer, and its content when it was last compared."""

    buffer: Any
    owner: int
    parts: Parts


_RECORDS: dict[int, Record] = {}
"""The record of each buffer, by the buffer's `id`."""


@define
class _Sweeps:
    """The bytes of the records that the last sweep has kept, and of those that were added since."""

    kept_bytes: int = 0
    added_bytes: int = 0


_SWEEPS = _Sweeps()


def _add_record(buffer: Any, owner: int) -> None:
    record = _RECORDS[id(buffer)] = Record(buffer, owner, parts_of(buffer))
    _native.BUFFERS.setdefault(owner, {})[id(buffer)] = record
    _SWEEPS.added_bytes += len(record.parts[0]) + RECORD_BYTES


def _drop_unused(records: Iterable[Record]) -> None:
    """Drop those of the records whose buffer nothing else holds any more."""
    for record in [*records]:
        if sys.getrefcount(record.buffer) == 2:  # Only the record and the argument refer to it.
            del _RECORDS[id(record.buffer)], _native.BUFFERS[record.owner][id(record.buffer)]
            if not _native.BUFFERS[record.owner]:
                del _native.BUFFERS[record.owner]


def _sweep_if_due() -> None:
    """Drop the records of deleted actors and of former builds, which no transaction touches."""
    if _SWEEPS.added_bytes > max(SWEPT_FROM_BYTES, _SWEEPS.kept_bytes):
        _drop_unused(_RECORDS.values())
        _SWEEPS.kept_bytes = sum(len(each.parts[0]) + RECORD_BYTES for each in _RECORDS.values())
        _SWEEPS.added_bytes = 0


def adopt(buffer: Any, owner: int, is_loading: bool) -> Any:
    """Give a buffer to an actor, and return the object that the actor is to hold.

    That object is a recorded copy, unless the actor already owns the buffer, or the buffer has just
    been loaded and has no owner.
    """
    record = _RECORDS.get(id(buffer))
    if record is not None and record.owner == owner:
        return buffer
    _sweep_if_due()
    stored = buffer if is_loading and record is None else from_parts(parts_of(buffer))
    _add_record(stored, owner)
    return stored


def cover(buffer: Any) -> None:
    """Include a buffer that the running command has stored in the comparisons, until the
    transaction ends."""
    is_comparable = type(buffer) is bytearray or buffer.dtype.kind in "biufc"
    if is_comparable and id(buffer) not in _RECORDS:
        _add_record(buffer, NEW)


def find_changes(owners: Iterable[int]) -> list[tuple[Record, Parts]]:
    """Bring the records of these owners up to date, and return each changed one with its former parts."""
    changes: list[tuple[Record, Parts]] = []
    for owner in owners:
        _drop_unused(_native.BUFFERS.get(owner, {}).values())
        for record in _native.BUFFERS.get(owner, {}).values():
            _native.note_cost(Cost.COMPARED_BYTES, _size_bytes(record.buffer))
            if (parts := parts_of(record.buffer)) != record.parts:
                changes.append((record, record.parts))
                record.parts = parts
    return changes


def _size_bytes(buffer: Any) -> int:
    return len(buffer) if type(buffer) is bytearray else buffer.nbytes


def end_transaction() -> None:
    """Forget the buffers that were passed to `cover`."""
    for identity in _native.BUFFERS.pop(NEW, ()):
        del _RECORDS[identity]


def restore(change: tuple[Record, Parts]) -> None:
    """Undo a change in place, since local variables and other objects refer to the buffer."""
    record, parts = change
    if type(record.buffer) is bytearray:
        _restore_bytes(record.buffer, parts[0])
    else:
        _restore_array(record.buffer, parts, record.parts)
    record.parts = parts


def _restore_bytes(buffer: bytearray, data: bytes) -> None:
    try:
        buffer[:] = data
    except BufferError:  # The failed handler has resized it, and has left a view of it.
        for view in (each for each in gc.get_objects() if type(each) is memoryview):
            with suppress(ValueError, BufferError):
                if view.obj is buffer:
                    view.release()
        buffer[:] = data


def _restore_array(array: Any, parts: Parts, present: Parts) -> None:
    """Change an array from its `present` parts back to `parts`. It keeps its memory if its size
    allows, since a view may still point there."""
    _, dtype, shape, order, is_writable = parts
    former = from_parts(parts)
    array.flags.writeable = True
    _, present_dtype, _, present_order, _ = present
    if (dtype, order) != (present_dtype, present_order):
        _reset_layout(array, former.dtype, order)
    if array.shape != shape:
        array.resize(shape, refcheck=False)
    array[...] = former
    array.flags.writeable = is_writable


def _reset_layout(array: Any, dtype: Any, order: str) -> None:
    """Give an array this dtype and order, in the smallest shape that has an order.

    The shape has to be small, because `__setstate__` copies the bytes only if there are few. Given
    more, it would make the array a view of them.
    """
    # NumPy's state is (version, shape, dtype, whether the order is Fortran's, data).
    array.__setstate__((1, (2, 2), dtype, order == "F", bytes(4 * dtype.itemsize)))
    if array.dtype != dtype:  # It has chosen the machine's byte order.
        with catch_warnings(action="ignore"):
            array.dtype = dtype
