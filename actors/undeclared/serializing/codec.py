"""Writes each actor as a tree or as a serialized graph (graph_format.py), and reads both forms.

A *tree* is ordinary MessagePack, which is decoded by the actor's declared types. It cannot say
what class an object has, or that two fields hold the same object:

    self.current = self.orders[0]  # From a tree, these would come back as two orders.

A serialized graph can say both. An actor is written as a graph if its class has an undeclared
location. Any other actor is a graph only while it has an object with two references, an object
of a subclass that its declared type does not name, or very deep nesting. The choice depends on
the actor alone, so all replicas make the same one.

A release uses the same format to move an actor from one build's classes to another's
(`take_over`):

1. The former build writes the actor.
2. The new build reads it, and finds its own class for each stored one (loading.py).
3. The upcasters run (converting/upcasting.py).
4. The result is checked and adopted, like a value that a command has written.

A rollback does the same with the upcasters' inverses (`invert`, `take_back`).

The terms in this file:

- A *location* is a field, or an item or a key of a container. It is *undeclared* if no annotation
  restricts what it holds. A *shape* is a type in the form in which C checks values.
- To *adopt* an actor is to prepare it for transactions, so that all writes to it are logged.
- A graph has one *entry* for each object with an identity. Its *layouts* describe the classes and
  attribute names of the entries, and a *reading* tells C how this build rebuilds the objects of one
  layout.
- A `Loading` makes the readings, and collects what had to be adapted or was lost on the way.
- An *early copy* is a conversion of a huge actor that begins before the switch to the new build.
- A *step* leads from one version of the actor to the next. Its upcaster takes either the actor's
  own fields, or the objects of one class inside the actor (`class_upcast_from`). The first
  kind is an *own step*, and gets the fields as plain values, such as dicts and lists.
- An *inverse* undoes one step. The *heir* of a stored class is the class that replaces it in the
  build that reads it.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import cache, cached_property, partial
from typing import Any

import msgspec

from ... import _native
from ...codec.integers import array_head, encode
from ...codec.records import holds_undeclared
from ...declared.conversion import creation
from ...declared.shapes import Shapes
from ...errors import UnreadableVersion
from ...fields.hooks import DataOrigin, Decoding
from ...protocol.plain_text import shown
from ...table import Table
from ...versions import Fields, Versions
from ..converting.adaptation import Unreadable
from ..converting.early_copy import EarlyCopy
from ..converting.inverting import Downcasting, Inverted, invert
from ..converting.object_graph import Anatomy, ObjectGraph
from ..converting.plain_fields import PlainFields, field_decoder, plain_bodies
from ..converting.upcasting import SharingAtRisk, Upcasting
from ..naming.names import Names
from .graph_format import (
    BYTES_BEFORE_DATA,
    EXTENSION_HEAD,
    FORMAT,
    GRAPH_TYPE,
    HEAD,
    Forms,
    Layout,
    layouts_of,
)
from .loading import Loading, Reading

Bytes = bytes | memoryview
Repair = Callable[[object, Shapes], None]
"""Changes a converted actor in place, so that its values fit their declared types."""
LAYOUTS_KEPT_MAX = 1_024
"""The size of each of the two caches of layouts. A full cache is emptied."""
PATH_STEPS_MAX = 8
"""The most steps that an error shows of the path to a wrong value."""
ARRAY_HEAD_BYTES = {0xDC: 3, 0xDD: 5}
"""The size of the head of a MessagePack array, by its first byte. A short array's head is one
byte."""
_decode_layouts = msgspec.msgpack.Decoder(list[Layout]).decode


def is_graph(body: Bytes) -> bool:
    """Return whether an actor's bytes are a serialized graph."""
    # The head of a MessagePack extension is a marker, four bytes of length, and a type.
    return len(body) > HEAD.size and body[0] == EXTENSION_HEAD and body[5] == GRAPH_TYPE


def graphs_in(payload: Bytes) -> Iterator[memoryview]:
    """Yield the serialized graphs in an array of actors. An array never mixes graphs and trees."""
    array_head_bytes = ARRAY_HEAD_BYTES.get(payload[0], 1)
    rest = memoryview(payload)[array_head_bytes:]
    while is_graph(rest):
        data_bytes = HEAD.unpack_from(rest)[1]
        end = BYTES_BEFORE_DATA + data_bytes
        yield rest[:end]
        rest = rest[end:]


def holds_graphs(payload: Bytes) -> bool:
    """Return whether an array of actors holds serialized graphs."""
    return next(graphs_in(payload), None) is not None


def array_of(bodies: Sequence[bytes]) -> bytes:
    """Join serialized graphs into an array, which `graphs_in` takes apart."""
    return b"".join((array_head(len(bodies)), *bodies))


class GraphCodec:
    """The codec of one actor class in one App."""

    def __init__(self, cls: type, versions: Versions, shapes: Callable[[], Shapes]) -> None:
        self._cls = cls
        self._versions = versions
        self._get_shapes = shapes
        self._decoder_of = cache(partial(field_decoder, cls))
        self._written_layouts: dict[tuple[Any, ...], bytes] = {}
        """The encoded layouts, by the layouts that `write_graph` has found in an actor."""
        self._readings: dict[bytes, tuple[Reading, ...]] = {}
        """The readings that can be used again, by the encoded layouts that they are for."""
        self.is_always = holds_undeclared(cls)
        """Whether every actor of the class is written as a graph."""
        self.early_copies: list[EarlyCopy] = []
        """The early copies that `take_over` may finish during a switch to this App."""

    def __deepcopy__(self, _memo: object) -> GraphCodec:
        # A handler that copies its context reaches the codec. The error that the handler gets is
        # replicated state, so the codec must not cause a different one.
        return self

    @cached_property
    def shapes(self) -> Shapes:
        """The shapes of the App."""
        return self._get_shapes()

    @cached_property
    def _forms(self) -> Forms:
        return Forms(self.shapes)

    @cached_property
    def _shape(self) -> _native.Shape:
        return self.shapes.classes[self._cls]

    @property
    def may_hold_undeclared(self) -> bool:
        """Whether an actor may hold an object of a class that its schema does not describe."""
        return self.shapes.may_hold_undeclared(self._cls)

    def is_needed(self, instance: object) -> bool:
        """Return whether this actor has to be written as a graph. An actor gets an owner number
        once it shares an object, so one without a number needs no search."""
        return self.is_always or (
            _native.has_owner(instance) and self._shape.needs_graph_format(instance)
        )

    def takes_all_of(self, version: int) -> bool:
        """Return whether a release converts every actor of this version as a graph."""
        steps = range(max(version, self._versions.oldest), self._versions.current)
        return self.is_always or any(map(self._versions.class_upcast_from, steps))

    def is_needed_in(self, instances: Table[bytes, Any]) -> bool:
        """Return whether any of these actors has to be written as a graph."""
        return self.may_be_needed(instances) and any(map(self.is_needed, instances.values()))

    def may_be_needed(self, instances: Table[bytes, Any]) -> bool:
        """Return False if a quick test shows that none of these actors has to be written as a
        graph."""
        return self.is_always or _native.any_has_owner(instances)

    def has_more_values(self, instance: object, count: int) -> bool:
        """Return whether an actor has more than `count` attributes and items. The counting stops
        there."""
        return _native.count_values(self._shape, instance, count + 1) > count

    # Writing

    def encode(self, instance: object) -> bytes:
        """Write an actor as a tree or as a graph, whichever it needs."""
        return self.write(instance) if self.is_needed(instance) else encode(instance)

    def write(self, instance: object) -> bytes:
        """Write an actor as a serialized graph, even if a tree could hold it."""
        return self._write_and_list(instance)[0]

    def _write_and_list(self, instance: object) -> tuple[bytes, list[Any]]:
        """Return what `write` and `entries_of` do, from one walk over the actor."""
        found, objects, entries = _native.write_graph(instance, self._forms)
        layouts = self._encoded_layouts(tuple(found))
        length = HEAD.size - BYTES_BEFORE_DATA + len(layouts) + len(entries)
        head = HEAD.pack(EXTENSION_HEAD, length, GRAPH_TYPE, FORMAT, len(layouts), len(objects))
        return b"".join((head, layouts, entries)), objects

    def _encoded_layouts(self, found: tuple[Any, ...]) -> bytes:
        if found not in self._written_layouts:
            if len(self._written_layouts) == LAYOUTS_KEPT_MAX:
                self._written_layouts.clear()
            self._written_layouts[found] = msgspec.msgpack.encode(layouts_of(found))
        return self._written_layouts[found]

    def entries_of(self, instance: object) -> list[Any]:
        """Return the objects with an identity that an actor leads to."""
        return _native.Census(instance, self._forms).entries()

    def census_without(self, instance: object, barrier: object) -> _native.Census:
        """Find what an actor leads to without passing through one of its objects."""
        return _native.Census(instance, self._forms, barrier)

    def census_with_holders(self, instance: object) -> _native.Census:
        """Find what an actor leads to, and which objects refer to each of those."""
        return _native.Census(instance, self._forms, None, True)

    def check_round_trip(self, body: bytes) -> None:
        """Raise unless reading a serialized graph and writing it again gives the same bytes."""
        if self.write(self.read_untracked(body)[0]) != body:
            raise ValueError("it would come back with other values")

    # Reading

    def read(self, body: Bytes, version: int | None = None, names: Names | None = None) -> Any:
        """Read an actor, and prepare it for transactions. If another build has written it, `names`
        are that build's names."""
        is_current = version in (None, self._versions.current)
        if is_current and Decoding.source is not DataOrigin.OTHER_BUILD:
            # If nothing had to be adapted, the actor needs no checks. Otherwise it is read again.
            instance, loading = self.read_untracked(body)
            if loading is None:
                self._shape.adopt_loaded(instance)
                return instance
        stored_version = self._versions.current if version is None else version
        instance, loading = self._load(body, stored_version, names=names)
        return self._adopted(instance, loading)

    def read_untracked(self, body: Bytes) -> tuple[Any, Loading | None]:
        """Read an actor that this build has written, without adopting it. Also return its `Loading`
        if that had to adapt anything."""
        layouts, count, entries = _split(body)
        if readings := self._readings.get(layouts):
            return _native.read_graph(entries, count, readings), None
        loading = Loading(self.shapes, self._cls)
        readings = tuple(map(loading.reading_of, _decode_layouts(layouts)))
        instance = _native.read_graph(entries, count, readings)
        if not loading.is_reusable:
            return instance, loading
        if len(self._readings) == LAYOUTS_KEPT_MAX:
            self._readings.clear()
        self._readings[layouts] = readings
        return instance, None

    def begin_copy(self, actor: object, former: GraphCodec) -> EarlyCopy:
        """Begin what `take_over` would do, for an actor that needs no upcaster."""
        shapes = former.shapes
        loading = Loading(self.shapes, self._cls, shapes, former._cls, former_names=shapes.names)
        return EarlyCopy(actor, former._forms, loading)

    def take_over(
        self, actor: object, former: GraphCodec, repair: Repair | None = None
    ) -> tuple[Any, Loading]:
        """Convert an actor of another build, and leave the original unchanged. `repair` gets the
        result if a value does not fit its declared type. Raises Unreadable or UpcastFailed.

        An early copy of the actor is used if it can be finished, and passes `_has_sound_border`.
        Otherwise the actor is converted as the top of this file describes.
        """
        for copy in (each for each in self.early_copies if each.actor is actor):
            instance = copy.finish()
            if instance is not None and self._has_sound_border(instance):
                self._adopt(instance, copy.loading)
                copy.loading.was_early = True
                return instance, copy.loading
        body, originals = former._write_and_list(actor)
        instance, loading = self._load(body, former._versions.current, former, actor)
        loading.find_dropped_values(lambda: originals)
        if repair is not None and not self._fits(instance, loading):
            repair(instance, self.shapes)
        return self._adopted(instance, loading), loading

    def invert(self, actor: object, older: GraphCodec) -> tuple[bytes, Inverted]:
        """Run the inverses that lead to an older build's version, for that build's `take_back`. The
        actor stays as it is, since the inverses get a copy. Raises UpcastFailed.

        The objects pass to the older build as a serialized graph, so they are returned as bytes,
        and are left out of the `Inverted`.
        """
        copy, loading = self.read_untracked(self.write(actor))
        if loading is not None:
            loading.finish({})
        version = older._versions.current
        steps = range(version, self._versions.current)
        has_own_step = not all(map(self._versions.class_upcast_from, steps))
        bodies = self._plain_fields(actor, self, actor).bodies if has_own_step else {}

        def is_undeclared(name: str) -> bool:
            return name in older._versions.fields and older.shapes.holds_undeclared(
                older._cls, name
            )

        inverted = invert(
            copy, bodies, self._versions, version, self.shapes, self._forms, is_undeclared
        )
        return self.write(inverted.root), inverted._replace(root=[])

    def take_back(
        self,
        actor: object,
        newer: GraphCodec,
        inversion: tuple[bytes, Inverted],
        restored: Mapping[str, bytes],
    ) -> tuple[Any, Loading]:
        """Convert an actor of a newer build in a rollback, given the result of that build's
        `invert`. `restored` has encoded values for some of the actor's fields.

        The graph in `inversion` has a list as its root: the actor, the results of the inverses, and
        those of the actor's fields that hold objects.
        """
        body, inverted = inversion
        names = newer.shapes.names
        heirs = (self.shapes.names.heir_of(name, names) for name in inverted.classes)
        classes = (self._cls, *(heir for heir in heirs if isinstance(heir, type)))

        def attempt(run: Callable[[Upcasting], None]) -> tuple[Any, Loading]:
            loading = Loading(self.shapes, self._cls, newer.shapes, newer._cls, classes, names)

            def downcast(root: list[Any]) -> object:
                instance, results, fields_with_objects = root
                has_fields = inverted.plain_fields is not None
                plain = self._plain_fields(instance, newer, actor) if has_fields else None
                values: Fields = {name: self._decoder_of(name)(restored[name]) for name in restored}
                # A `Downcasting` is an `Upcasting` that runs no upcasters, and so has no steps. It
                # applies the results of the inverses instead.
                downcasting = Downcasting(
                    instance,
                    loading,
                    self._versions,
                    range(0),
                    plain,
                    self._forms,
                    results=results,
                    fields=deepcopy(inverted.plain_fields or {}) | fields_with_objects,
                    restored=values,
                    reinterpreted=inverted.reinterpreted,
                )
                run(downcasting)
                return instance

            return _read_and_convert(body, loading, downcast), loading

        instance, loading = _keeping_sharing(attempt)
        return self._adopted(instance, loading), loading

    def _has_sound_border(self, instance: object) -> bool:
        """Check the *border* of an early copy, which is the actor and the values that it declares.
        The undeclared objects were checked while they were copied (converting/early_copy.py)."""
        creator, creation.actor = creation.actor, self._cls
        try:
            return _native.has_sound_border(self._shape, instance)
        finally:
            creation.actor = creator

    def _load(
        self,
        body: Bytes,
        version: int,
        former: GraphCodec | None = None,
        actor: object = None,
        names: Names | None = None,
    ) -> tuple[Any, Loading]:
        """Read an actor that another build may have written, and run the upcasters on it.

        `version` is the version in which `body` was written. In a release, `former` is the codec
        that wrote it, and `actor` is the original. Otherwise both are None, and `names` has the
        names of the writing build, if they are known.
        """
        return _keeping_sharing(partial(self._attempt_loading, body, version, former, actor, names))

    def _attempt_loading(
        self,
        body: Bytes,
        version: int,
        former: GraphCodec | None,
        actor: object,
        names: Names | None,
        run: Callable[[Upcasting], None],
    ) -> tuple[Any, Loading]:
        """Make one attempt at `_load`. `run` is the way in which the upcasters are run."""
        versions = self._versions
        if version < versions.oldest or (version > versions.current and former is None):
            raise UnreadableVersion(versions.refusal(version))
        steps = range(version, versions.current)
        # For each step, the class whose objects its upcaster takes.
        upcast_classes = tuple(versions.class_upcast_from(step) or self._cls for step in steps)
        names = former.shapes.names if former else names
        former_shapes = former.shapes if former else None
        former_cls = former._cls if former else None
        loading = Loading(self.shapes, self._cls, former_shapes, former_cls, upcast_classes, names)

        def upcast_all(instance: object) -> object:
            if not upcast_classes:
                loading.finish({})
                return instance
            loading.before_upcasters = self._written_if_possible(instance)
            has_own_step = not all(map(versions.class_upcast_from, steps))
            plain = self._plain_fields(instance, former, actor) if has_own_step else None
            run(Upcasting(instance, loading, versions, steps, plain, self._forms))
            return instance

        return _read_and_convert(body, loading, upcast_all), loading

    def _adopted(self, instance: object, loading: Loading) -> Any:
        """Check a loaded actor, prepare it for transactions, and return it. If upcasters have
        run, the result is a copy. Raises Unreadable."""
        if loading.upcast_classes:
            loading.check_copies(lambda: ObjectGraph(instance, Anatomy(self.shapes)).values)
            instance = self._read_again(instance, loading)
        self._check(instance, loading)
        self.check_conflicts(instance)
        self._adopt(instance, loading)
        return instance

    def _adopt(self, instance: object, loading: Loading) -> None:
        # `adopt_loaded` assumes that nothing outside of the actor refers to its objects. But an
        # adapted object may have got its class's very default for a new field, which `adopt_anew`
        # copies. After upcasters, `_read_again` has copied everything already.
        may_share_defaults = loading.adaptations and not loading.upcast_classes
        if may_share_defaults:
            self._shape.adopt_anew(instance)
        else:
            self._shape.adopt_loaded(instance)

    def _read_again(self, instance: object, loading: Loading) -> Any:
        """Write an upcast actor and read it back. Upcasters may have changed the hashes of keys, or
        stored objects that belong to a module."""
        try:
            body = self.write(instance)
        except (TypeError, ValueError) as error:
            if loading.gone:  # The placeholders for what this build lacks cannot be written.
                raise _lack_of([*loading.gone]) from error
            raise Unreadable(str(error)) from error
        loading.was_upcast_changing = body != loading.before_upcasters or bool(loading.losses)
        instance, second_loading = self.read_untracked(body)
        if second_loading is not None:
            second_loading.finish({})
        return instance

    def _fits(self, instance: object, loading: Loading) -> bool:
        try:
            self._check(instance, loading)
        except Unreadable:
            return False
        return True

    def _plain_fields(
        self, loaded: object, former: GraphCodec | None, actor: object
    ) -> PlainFields:
        """Encode an actor's declared fields for its upcasters. The former build does that if it is
        at hand, since only it knows the declared types."""
        is_tree = former is not None and not former.is_needed(actor)
        source, shapes = (actor, former.shapes) if former else (loaded, self.shapes)
        bodies = dict(plain_bodies(source, shapes, is_tree=is_tree))
        return PlainFields(self.shapes, self._cls, self._decoder_of, bodies, is_tree)

    def _written_if_possible(self, instance: object) -> bytes:
        try:
            return self.write(instance)
        except TypeError, ValueError:  # It holds something that an upcaster has yet to replace.
            return b""

    def _check(self, instance: object, loading: Loading) -> None:
        """Raise Unreadable unless each value fits its declared type, as a value from a command
        must."""
        path: list[Any] = []
        creator, creation.actor = creation.actor, self._cls
        try:
            self._shape.check_graph(instance, path)
        except (TypeError, ValueError, OverflowError) as error:
            if loading.gone:
                raise _lack_of([*loading.gone]) from error
            # `path` has the innermost step first. A step is a field's name, or a tuple that holds a
            # key or an index.
            steps = [
                f".{step}" if type(step) is str else f"[{shown(step[0])}]" for step in path[::-1]
            ]
            where = "".join(steps[:PATH_STEPS_MAX]) + ("..." if len(steps) > PATH_STEPS_MAX else "")
            raise Unreadable(f"{self._cls.__name__}{where}: {error}") from error
        finally:
            creation.actor = creator

    def check_conflicts(self, instance: object) -> None:
        """Raise Unreadable for a conflict in an actor (undeclared/ownership/conflicts.py)."""
        try:
            self._shape.check_conflicts(instance)
        except TypeError as error:
            raise Unreadable(str(error)) from error


def _keeping_sharing(
    attempt: Callable[[Callable[[Upcasting], None]], tuple[Any, Loading]],
) -> tuple[Any, Loading]:
    """Convert an actor so that the objects which were shared stay shared. The quick attempt only
    counts references. If that cannot show that the sharing is intact, the conversion starts
    again in the thorough way (converting/upcasting.py)."""
    with suppress(SharingAtRisk):
        return attempt(Upcasting.run_counting_references)
    return attempt(Upcasting.run_following_sharing)


def _read_and_convert(body: Bytes, loading: Loading, convert: Callable[[Any], object]) -> Any:
    """Read a graph that another build may have written, and pass its root to `convert`."""
    layouts, count, entries = _split(body)
    readings = tuple(map(loading.reading_of, _decode_layouts(layouts)))
    read = partial(_native.read_graph, entries, count, readings)

    def finish(root: object) -> object:
        loading.compute_defaults()
        return convert(root)

    try:
        root = read()
    except AttributeError, LookupError, TypeError, ValueError:
        if not loading.upcast_classes:
            raise
    else:
        return finish(root)
    # Reading may have failed because a key's `__hash__` uses an attribute that an upcaster has yet
    # to add. So discard the objects, and read again while the changed classes hash by address.
    # `_adopted` later reads the upcast actor once more, with the real hashes.
    for adaptation in loading.adaptations:
        adaptation.objects.clear()
    adapted = (each.cls for each in loading.adaptations)
    classes = tuple(dict.fromkeys((*adapted, *loading.extended_classes)))
    return _native.with_default_hashes(lambda: finish(read()), classes)


def _lack_of(names: list[str]) -> Unreadable:
    """Make the error for stored names of classes, functions or constants that a build lacks."""
    keeping = "keep each under its old name, as with `Old = New`"
    if all("<lambda>" in name for name in names):
        keeping = "a stored lambda is found by its text, so keep that in its module"
    text = f"it lacks {', '.join(names)}: {keeping}, or replace the stored ones in an upcaster"
    # Suggest an entry for `App(renamed=...)` if the first name looks like that of a class.
    first = names[0]
    is_class_name = first.isidentifier() and first[0].isupper()
    renaming = f'"{first}": "ItsNewName"' if is_class_name else ""
    return Unreadable(text, has_remedy=True, renaming=renaming)


def _split(body: Bytes) -> tuple[bytes, int, memoryview]:
    """Split a serialized graph into its layouts, the number of its entries, and their bytes."""
    *_, format, layouts_bytes, count = HEAD.unpack_from(body)
    if format != FORMAT:
        raise Unreadable(f"a heap has the format {format}, which only a later leftfold reads")
    view, end = memoryview(body), HEAD.size + layouts_bytes
    return bytes(view[HEAD.size : end]), count, view[end:]
