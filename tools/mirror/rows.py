"""The rows of one table, as lines for COPY, for all actors or only for some that may have changed.

A *line* is one row in the text format of PostgreSQL's COPY. A *misfit* is a value that its column
cannot hold, and becomes NULL (column_types.py). A key that is too long for an index is shortened,
and the whole key is stored in a table of long keys.

The state machine names the actors that have changed, but not the items of their dicts. So the rows
of a small dict are all sent, and PostgreSQL compares them. The rows of a large dict are compared
here, by their hashes, which still takes a pass over the dict.

`all_lines` and `changed_lines` are the entry points. For speed, they convert many rows at once, a
column at a time, so the helpers take parallel lists: `keys` has the encoded key of each row's
actor, and `rows` the actor or the dict's value that the row shows. A table shows a dict if
`layout.source.path`, the fields that lead from the actor to the dict, is not empty.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b, sha256
from itertools import chain, compress, islice, repeat
from typing import Any, NamedTuple

from attrs import define, field

from ...actors.codec.cells import PlaceOf, within
from ...actors.codec.unfolding import key_text
from ...actors.schema.routes import ActorType, decode_key
from ...actors.table import Table
from ..sql.actor_tables import ActorTable
from ..sql.declared_types import attribute
from ..terminal.plurals import counted
from .column_types import escaped
from .layout import Column, Layout

CHUNK_ROWS = 5_000
LARGE_ITEMS = 256
"""A dict with at least this many items is large."""
KEY_BYTES_MAX = 2_000
"""The longest key that is not shortened. An entry of a B-tree index holds about 2,700 bytes."""
KEY_PREFIX_LENGTH = 100


def _at_actor(_position: int) -> str:
    """Return the path from an actor to itself. This is the `PlaceOf` for rows that are actors: a
    function from a row's position to the path of its value within the actor, such as `orders[3]`.
    """
    return ""


class Owner(NamedTuple):
    """An actor with one of its dicts. `text` is the actor's key as COPY takes it."""

    key: bytes
    text: str
    items: Mapping[Any, Any]


@define
class Removals:
    """The rows that may have to be deleted: all rows of these `actors`, and the rows with these
    `ids`. A row that is among the new lines stays. All values are texts for COPY.
    """

    actors: list[str] = field(factory=list[str])
    ids: list[str] = field(factory=list[str])


@define(eq=False)
class Rows:
    """The source of one table's lines. It assumes that all of its earlier lines were stored. If
    they were not, call `forget_lines`."""

    layout: Layout
    reference_text: Callable[[ActorType, bytes, str], str]
    """Given an actor and a field, it returns the text for a column of references."""
    long_keys: dict[str, str] = field(factory=dict[str, str], init=False)
    """The whole keys in the last lines, by their shortened form."""
    _misfits: dict[bytes, set[str]] = field(factory=dict[bytes, set[str]], init=False)
    """The labels of the columns in which each actor has misfits."""
    _hashes: dict[bytes, dict[str, int]] = field(factory=dict[bytes, dict[str, int]], init=False)
    """The hash of each stored line by its id, for each actor with a large dict."""

    @property
    def actor(self) -> ActorType:
        """The class of its actors."""
        assert isinstance(self.layout.source, ActorTable)
        return self.layout.source.actor

    def all_lines(self, actors: Mapping[bytes, Any]) -> Iterator[str]:
        """The lines of all actors, in chunks."""
        keys, states = iter(actors), iter(actors.values())
        while chunk := list(islice(keys, CHUNK_ROWS)):
            key_texts = self._key_texts(chunk)
            rows = list(islice(states, CHUNK_ROWS))
            if self.layout.source.path:
                yield from self._dict_lines(self._owners(chunk, key_texts, rows))
            else:
                yield _text(self._lines(chunk, [key_texts], rows))

    def changed_lines(
        self, actors: Mapping[bytes, Any], keys: list[bytes], removals: Removals
    ) -> Iterator[str]:
        """Yield the lines of the actors with these keys, which may have been deleted, and fill
        `removals`.
        """
        self.long_keys.clear()
        if self._misfits:  # Those that remain are found again below.
            for key in self._misfits.keys() & keys:
                del self._misfits[key]
        for start in range(0, len(keys), CHUNK_ROWS):
            chunk = keys[start : start + CHUNK_ROWS]
            key_texts = self._key_texts(chunk)
            rows = list(map(actors.get, chunk))  # A deleted actor gives None.
            if self.layout.source.path:
                yield from self._changed_dicts(self._owners(chunk, key_texts, rows), removals)
                continue
            exists = [row is not None for row in rows]
            if not all(exists):
                for text, row in zip(key_texts, rows, strict=True):
                    if row is None:
                        removals.actors.append(text)
                chunk = list(compress(chunk, exists))
                key_texts = list(compress(key_texts, exists))
                rows = list(compress(rows, exists))
            yield _text(self._lines(chunk, [key_texts], rows))

    def forget_lines(self) -> None:
        """Send each large dict whole when it next changes."""
        self._hashes.clear()

    def warnings(self) -> Iterator[str]:
        """A sentence for each column that has misfits."""
        counts = Counter(chain.from_iterable(self._misfits.values()))
        for label, count in sorted(counts.items()):
            first = next(key for key, labels in self._misfits.items() if label in labels)
            example = decode_key(self.actor.key, first)
            yield (
                f"{label} is NULL for {counted(count, 'actor')}, such as {example!r:.100}, because "
                "the value does not fit its column."
            )

    def _key_texts(self, encoded: list[bytes]) -> list[str]:
        """Return the text for COPY of each of these actors' keys."""
        kind = self.actor.key
        keys = map(bytes.decode, encoded) if kind is str else map(decode_key, repeat(kind), encoded)
        converted, _ = self.layout.actor_key.type.texts(list(keys))
        texts = list(converted)
        if max(map(len, texts)) <= KEY_BYTES_MAX // 4:  # A character has up to four bytes.
            return texts
        return list(map(self._indexable, encoded, texts))

    def _indexable(self, key: bytes, text: str) -> str:
        """Return a key's text, shortened if it is too long for an index.

        A shortened key cannot equal a real one. For text, it has an escape that `escaped` never
        writes. For bytes, it is longer than any key that is left as it is.
        """
        if self.actor.key is bytes:
            if len(key) <= KEY_BYTES_MAX:
                return text
            short = self.layout.actor_key.type.text_of(key[:KEY_BYTES_MAX] + sha256(key).digest())
        elif len(text.encode()) <= KEY_BYTES_MAX:
            return text
        else:
            short = f"{escaped(key.decode()[:KEY_PREFIX_LENGTH])}\ufffd#{sha256(key).hexdigest()}"
        self.long_keys[short] = text
        return short

    def _owners(self, keys: list[bytes], texts: list[str], rows: list[Any]) -> Iterator[Owner]:
        """Yield each actor with the dict that this table shows. The dict is empty if the actor is
        gone, and if the field holds something else, which counts as a misfit.
        """
        for name in self.layout.source.path:
            rows = attribute(rows, name)
        for key, text, items in zip(keys, texts, rows, strict=True):
            if items is not None and not isinstance(items, dict | Table):
                self._misfits[key] = {self.layout.labels[0]}
                items = None
            yield Owner(key, text, items or {})  # pyright: ignore[reportUnknownArgumentType]

    def _changed_dicts(self, owners: Iterable[Owner], removals: Removals) -> Iterator[str]:
        """Yield the lines of these actors' dicts, and fill `removals`. A large dict whose hashes
        are known yields only the lines that differ.
        """
        small: list[Owner] = []
        for owner in owners:
            stored = self._hashes.pop(owner.key, {})
            if len(owner.items) < LARGE_ITEMS:
                removals.actors.append(owner.text)
                small.append(owner)
                continue
            ids, lines = self._items([owner])
            hashes = dict(zip(ids, map(hash, lines), strict=True))
            self._hashes[owner.key] = hashes
            # Without hashes, the stored rows are unknown, so any of the actor's rows may be stale.
            if not stored:
                removals.actors.append(owner.text)
            removals.ids += stored.keys() - hashes.keys()
            is_changed = (stored.get(id) != line_hash for id, line_hash in hashes.items())
            yield _text(compress(lines, is_changed))
        yield from self._dict_lines(small)

    def _dict_lines(self, owners: Iterable[Owner]) -> Iterator[str]:
        """Yield the lines of these actors' whole dicts, in chunks of about CHUNK_ROWS."""
        group: list[Owner] = []
        count = 0
        for owner in owners:
            group.append(owner)
            count += len(owner.items)
            if count >= CHUNK_ROWS:
                _, lines = self._items(group)
                yield _text(lines)
                group, count = [], 0
        _, lines = self._items(group)
        yield _text(lines)

    def _items(self, owners: list[Owner]) -> tuple[list[str], list[str]]:
        """The id and the line of each item."""
        keys = [owner.key for owner in owners for _ in range(len(owner.items))]
        key_texts = [owner.text for owner in owners for _ in range(len(owner.items))]
        item_keys = list(chain.from_iterable(owner.items.keys() for owner in owners))
        values = list(chain.from_iterable(owner.items.values() for owner in owners))
        item_key_column = self.layout.keys[-1]
        item_key_texts = list(self._texts(item_key_column, keys, item_keys, _at_actor))
        # The actor's key and the item's key together name a row.
        row_names = list(map("\t".join, zip(key_texts, item_key_texts, strict=True)))
        ids = _ids(row_names)
        path = ".".join(self.layout.source.path)
        key_columns = [ids, key_texts, item_key_texts]
        lines = self._lines(
            keys, key_columns, values, lambda row: f"{path}[{key_text(item_keys[row])}]"
        )
        return ids, list(lines)

    def _lines(
        self,
        keys: list[bytes],
        key_columns: list[list[str]],
        rows: list[Any],
        place_of: PlaceOf = _at_actor,
    ) -> Iterator[str]:
        """Return the lines of these rows. `keys` has the actor of each row, and `key_columns` the
        texts of each key column.
        """
        value_columns: list[Iterable[str]] = []
        for column in self.layout.values:
            if column.field:
                values = attribute(rows, column.field)
                texts = self._texts(column, keys, values, within(place_of, column.field))
            else:
                texts = self._texts(column, keys, rows, place_of)
            value_columns.append(texts)
        return map("\t".join, zip(*key_columns, *value_columns, strict=True))

    def _texts(
        self, column: Column, keys: list[bytes], values: Sequence[Any], place_of: PlaceOf
    ) -> Iterable[str]:
        """Return the texts of one column, and note the actors that have misfits in it."""
        if column.is_reference:
            return [self.reference_text(self.actor, key, column.field) for key in keys]
        texts, misfits = column.type.texts(values, place_of)
        for position in misfits:
            label = f"{self.layout.labels[0]}.{column.field or column.name}"
            self._misfits.setdefault(keys[position], set()).add(label)
        return texts


def _ids(names: list[str]) -> list[str]:
    """Return an id for each name: its hash. A hash is the same in every mirror, and fits an index
    however long the item's key is."""
    if len(set(names)) < len(names):  # A dict can have several keys that are NaN, or misfits.
        seen: Counter[str] = Counter()
        for position, name in enumerate(names):
            names[position] = f"{name}\t{seen[name]}" if seen[name] else name
            seen[name] += 1
    return [blake2b(name.encode(), digest_size=16).hexdigest() for name in names]


def _text(lines: Iterable[str]) -> str:
    return "\n".join([*lines, ""])
