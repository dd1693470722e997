"""Versions: reads what an older version of a class wrote.

    @message(id=1, version=2)
    class Deposit(Command["Balance"]):
        account: str
        cents: int

        @upcast(from_version=0)
        @staticmethod
        def from_amount(fields: Fields) -> Fields:
            return {"account": fields["name"], "amount": fields["amount"]}

        @upcast(from_version=1)
        @staticmethod
        def from_whole(fields: Fields) -> Fields:
            return {"account": fields["account"], "cents": 100 * fields["amount"]}

A class of version N has one upcaster from each version below N, back to `oldest`. They run in
order, before anything else sees the message or the state. Each gets the fields as plain values:
strings, numbers, bytes, lists and dicts. A nested attrs object is a dict of its fields; an
enum is its value; a date, a UUID or a Decimal is a string, unless `types` names the field. It may
return real objects as well.

An upcaster may have an inverse, which runs only when an older build takes over again. In this file,
to *lift* is to run upcasters, and to *lower* is to run inverses.

An upcaster must use nothing but what it is given, because every replica runs it. Data of the
current version skips all this.

Each class has its own version, and each slot says in which version its message was written.
What the header of a snapshot says of its classes, and which changes are refused, is in
schema/compatibility.py.

The file has three parts. `upcast` and `mark_inverse` mark the methods. `Versions` holds the marked
methods of one class, and runs them. `versions_of` and the functions after it check a class when it
is defined, and build its `Versions`. A *step* is one upcaster, and is numbered by the version that
it reads. A *release* replaces the running build of the app, and converts the state for the new one.
"""

import decimal
import inspect
from collections.abc import Callable, Collection, Iterable, Mapping
from difflib import get_close_matches
from functools import partial
from typing import Any, TypeAlias, TypeVar, cast

import msgspec
from attrs import Factory, frozen

from . import _native
from .app_modules.class_scope import signature_of
from .codec.former_names import former_names_of
from .codec.integers import decoder, encode, read_extension, with_offsets
from .codec.records import field_names, holds_undeclared, is_record
from .determinism.handler_calls import TRIAL_MODE
from .errors import DefinitionError, UnreadableVersion, UpcastFailed
from .fields.field_rules import check_types
from .fields.hooks import DataOrigin, Decoding
from .protocol import wordings
from .protocol.entry_rules import RUNNING_ENTRY
from .protocol.failure import RefusedCall, describe_error

Fields: TypeAlias = dict[str, Any]
"""A dict from an object's field names to plain values. An `@upcast` method takes and returns one.

```python
def split_name(fields: Fields) -> Fields:
    first, _, last = fields.pop("name").partition(" ")
    return fields | {"first_name": first, "last_name": last}
```
"""
Lift = Callable[[Fields], Fields]
"""An upcaster or an inverse."""
L = TypeVar("L", bound=Lift)

VERSION_MAX = 255
INVERSE_MODE = TRIAL_MODE | _native.SORTED_SETS
"""The call mode (determinism/handler_calls.py) of an inverse. It fails if it uses the clock,
randomness or I/O, since replicas run it at different times."""

_decode_fields = msgspec.msgpack.Decoder(Fields, ext_hook=read_extension).decode
_decode_many = msgspec.msgpack.Decoder(list[Fields], ext_hook=read_extension).decode


# `upcast` and `mark_inverse` keep their options in attributes of the function: `__upcasts__` is
# `from_version`, `__inverts__` is the upcaster that an inverse undoes, and `__converts__` has a
# converter for each field in `types`. The other attributes are named after their options.
def upcast(
    *,
    from_version: int,
    types: Mapping[str, object] | None = None,
    after: str | None = None,
    drops: Iterable[str] = (),
    reinterprets: Iterable[str] = (),
    of: type | None = None,
) -> Callable[[L], L]:
    """Mark a static method that migrates the stored fields of one version to the next.

        class Wallet(Actor[str], version=1):
            cents: int = 0

            @upcast(from_version=0, types={"euros": Decimal}, drops=["euros"])
            @staticmethod
            def from_euros(fields: Fields) -> Fields:
                return {"cents": int(100 * fields["euros"])}

    The fields are plain values, so a Decimal, a date or a UUID is a string, and an object is a dict.
    If you do arithmetic on such a field, give its type in `types`.

    Data that is several versions old passes through each upcaster in turn. If this upcaster relies
    on an earlier release's migration, name the migration in `after`. A cluster then refuses the
    build if the upcaster would run before that migration.

    If the new class or the returned dict omits a field, list it in `drops` to accept losing its
    values. If a field's stored values change meaning, as when you renumber an enum, list the field
    in `reinterprets`. A field of a nested record is written as "Line.price".

    With `of=Order`, an actor's upcaster gets the attributes of each `Order` in the actor instead, once
    for each object. Their values are real objects. So is an actor's field that holds undeclared values
    or a cycle.
    """
    if type(from_version) is not int or not 0 <= from_version < VERSION_MAX:
        raise DefinitionError(
            f"@upcast(from_version={from_version!r}): a version is an integer from 0 to "
            f"{VERSION_MAX - 1}"
        )
    if after is not None and type(after) is not str:
        raise DefinitionError("@upcast(after=...): give the name of a migration, as a string")

    if of is not None and not isinstance(cast(object, of), type):
        raise DefinitionError("@upcast(of=...): give the class whose objects it converts")

    def decorate(method: L) -> L:
        function: Any = getattr(method, "__func__", method)  # Unwrap the staticmethod.
        function.__upcasts__ = from_version
        function.__after__ = after
        function.__of__ = of
        function.__drops__ = _field_names(drops)
        function.__reinterprets__ = _field_names(reinterprets)
        if types:
            function.__converts__ = {
                name: _converter(function, name, types[name]) for name in types
            }
        return method

    return decorate


def mark_inverse(
    method: object, upcaster: Lift, types: Mapping[str, object] | None, reinterprets: Iterable[str]
) -> None:
    """Mark a static method as the inverse of an upcaster. `inverse` documents the options."""
    function: Any = getattr(method, "__func__", method)
    inverse_class, _, _ = function.__qualname__.rpartition(".")
    upcaster_class, _, _ = upcaster.__qualname__.rpartition(".")
    if inverse_class != upcaster_class:
        raise DefinitionError(
            f"{function.__qualname__}: define it beside {upcaster.__qualname__}, as a static method"
        )
    function.__inverts__ = upcaster
    function.__reinterprets__ = _field_names(reinterprets)
    function.__converts__ = {
        name: _converter(function, name, hint) for name, hint in (types or {}).items()
    }


def _field_names(names: Iterable[str]) -> frozenset[str]:
    return frozenset([names] if isinstance(names, str) else names)


def _converter(upcaster: Lift, name: str, hint: object) -> Callable[[object], object]:
    """Return a function that converts a field's value to the type that `types=` names. It accepts a
    plain value or a real one, since an earlier upcaster may have returned either."""
    # The codec works on classes. So make a class with just this field, and convert a value by
    # encoding it and decoding it as that class.
    body = {"__module__": upcaster.__module__, "__annotations__": {name: hint}}
    holder = frozen(type(f"{upcaster.__qualname__}: types", (), body))
    check_types(holder, is_last_try=True, is_state=True)
    if holds_undeclared(holder):
        return lambda value: value  # The value was stored with its own type.
    decode = decoder(holder)
    return lambda value: getattr(decode(encode({name: value})), name)


def _call(upcaster: Lift, fields: Fields) -> Fields:
    """Run an upcaster, after converting the fields that its `types=` names."""
    converts: dict[str, Callable[[object], object]] | None = getattr(upcaster, "__converts__", None)
    if converts is None:
        return upcaster(fields)
    typed = {name: convert(fields[name]) for name, convert in converts.items() if name in fields}
    # Sort any sets that the conversion has made, since a set's own order differs between processes.
    return _native.with_sorted_sets(upcaster, fields | typed)


def _under_watch(call: Callable[[Lift, Fields], Fields], upcaster: Lift, fields: Fields) -> Fields:
    """Run an upcaster so that its changes to the app's modules are undone (module_watch/). Replicas
    convert actors in different orders, so no conversion may affect the next."""
    watch = _native.current_watch() if RUNNING_ENTRY.rules.modules_watched else None
    return call(upcaster, fields) if watch is None else watch.run(call, upcaster, fields)


def _call_inverse(inverse: Lift, fields: Fields) -> Fields:
    return _native.create_in_mode(INVERSE_MODE, partial(inverse, fields))


def _copied(value: Any) -> Any:
    """Copy the dicts and lists in a value, since the next upcaster may change them in place."""
    if value.__class__ is dict:
        return {key: _copied(item) for key, item in value.items()}
    if value.__class__ is list:
        return [_copied(item) for item in value]
    return value


@frozen(eq=False)
class Versions:
    """The versions of one class that can be read."""

    name: str
    current: int
    oldest: int
    # Each upcaster with its name, by the version that it reads. There is one for each version from
    # the oldest on.
    steps: dict[int, tuple[str, Lift]]
    fields: frozenset[str] = frozenset()
    """The names of the fields of the current version."""
    cls: type = object
    inverses: dict[int, tuple[str, Lift]] = Factory(dict[int, tuple[str, Lift]])
    """The inverses of the upcasters that have one, by the version that each returns."""

    @property
    def dropped(self) -> set[str]:
        """All that the upcasters list in `drops`."""
        return {name for _, upcaster in self.steps.values() for name in vars(upcaster)["__drops__"]}

    def refusal(self, version: int) -> str | None:
        """Return why data of this version cannot be read, or None if it can."""
        if self.oldest <= version <= self.current:
            return None
        wording = wordings.VERSION_TOO_NEW if version > self.current else wordings.VERSION_TOO_OLD
        return wording.text(
            RUNNING_ENTRY.rules,
            name=self.name,
            version=version,
            oldest=self.oldest,
            current=self.current,
        )

    def lift(
        self,
        version: int,
        fields: Fields,
        *,
        removed: Iterable[str] = (),
        between: list[Fields] | None = None,
    ) -> Fields:
        """Upcast the fields to the current version.

        During a release, this refuses a result with a new field that the class lacks, unless that
        field is in `removed`. If `between` is a list, it gets a copy of the fields at each
        intermediate version.
        """
        refusal = self.refusal(version)
        if refusal is not None:
            raise UnreadableVersion(refusal)
        # Older cluster versions lack both rules, and their releases must replay as they ran.
        is_from_other_build = Decoding.source is DataOrigin.OTHER_BUILD
        is_checked = is_from_other_build and RUNNING_ENTRY.rules.values_kept
        # Remember the names now, since an upcaster may change the dict.
        stored_names = tuple(fields) if is_checked else ()
        if is_from_other_build and RUNNING_ENTRY.rules.upcasters_isolated:
            # Replicas convert actors in different orders, so a change to the `decimal` context must
            # not reach the next actor.
            with decimal.localcontext():
                fields = self._lift_from(version, fields, between)
        else:
            fields = self._lift_from(version, fields, between)
        if is_checked and not self.fields.issuperset(fields):
            # A name that the class lacks is fine if it was stored, was removed, or is a field's
            # former name. Any other was added by an upcaster, and its value would be lost.
            known = self.fields.union(stored_names, removed, *former_names_of(self.cls).values())
            for name in fields:
                if name not in known:
                    raise UpcastFailed(self.invention(version, str(name), self.name, self.fields))
        return fields

    def _lift_from(self, version: int, fields: Fields, between: list[Fields] | None) -> Fields:
        for step in range(version, self.current):
            if between is not None and step > version:
                between.append(_copied(fields))
            fields = self.lift_once(step, fields)
        return fields

    def invention(self, version: int, name: str, owner: str, fields: Iterable[str]) -> str:
        """Word the refusal of a field that the upcasters from this version on have invented: they
        added it to an object of the class `owner`, which has only these `fields`."""
        upcasters = " or ".join(self.steps[step][0] for step in range(version, self.current))
        nearest = get_close_matches(name, sorted(fields), n=1, cutoff=0)
        hint = f"the nearest name is {nearest[0]!r}" if nearest else "it has none"
        return (
            f"{upcasters} writes {name!r}, which is not a field of {owner} ({hint}): correct the "
            "name, or remove it from the result"
        )

    def lift_once(self, step: int, fields: Fields) -> Fields:
        """Upcast the fields of this version to the next."""
        if self.class_upcast_from(step):
            raise UpcastFailed(
                f"{self.steps[step][0]} has `of=`, which only a release of an actor runs"
            )
        return self._run(step, _call, fields)

    def can_lower_to(self, version: int) -> bool:
        """Return whether this is an older version, and every upcaster since then has an inverse."""
        steps = range(version, self.current)
        return bool(steps) and all(step in self.inverses for step in steps)

    def lower(self, version: int, fields: Fields) -> Fields:
        """Run the inverses that lead from the current version's plain fields to an older version."""
        # As in `lift`, a change to the `decimal` context must not reach the next actor.
        with decimal.localcontext():
            for step in reversed(range(version, self.current)):
                fields = self.lower_once(step, fields)
        return fields

    def lower_once(self, step: int, fields: Fields, objects: Collection[str] = ()) -> Fields:
        """Run the inverse that returns the version `step`. The fields named in `objects` hold real
        objects already, so `types=` does not convert them."""
        name, function = self.inverses[step]
        converts = getattr(function, "__converts__", {})
        try:
            typed = {
                field: converts[field](fields[field])
                for field in converts
                if field in fields and field not in objects
            }
            result = _under_watch(_call_inverse, function, fields | typed)
        except MemoryError:
            raise
        except (Exception, RefusedCall) as error:
            raise UpcastFailed(f"the inverse {name} failed: {describe_error(error)}") from error
        if type(result) is not dict:
            raise UpcastFailed(f"the inverse {name} returned {type(result).__name__}, not a dict")
        return result

    def reinterpreted_since(self, version: int) -> frozenset[str]:
        """Return the names in `reinterprets` of the upcasters from this version on, and of their
        inverses."""
        steps = (*self.steps.items(), *self.inverses.items())
        functions: list[Any] = [function for step, (_, function) in steps if step >= version]
        return frozenset(name for function in functions for name in function.__reinterprets__)

    def class_upcast_from(self, step: int) -> type | None:
        """Return the class in `of=` of the upcaster from this version, if it has one."""
        return getattr(self.steps[step][1], "__of__", None)

    def lift_objects(self, step: int, fields: Fields, plain: Collection[str] = ()) -> Fields:
        """Run one upcaster, as `lift_once` does, on attributes that are real objects already,
        except those named in `plain`."""

        def call(upcaster: Lift, fields: Fields) -> Fields:
            converts = getattr(upcaster, "__converts__", {})
            typed = {name: converts[name](fields[name]) for name in converts if name in plain}
            return _native.with_sorted_sets(upcaster, fields | typed)

        return self._run(step, call, fields)

    def _run(self, step: int, call: Callable[[Lift, Fields], Fields], fields: Fields) -> Fields:
        """Run the upcaster from the version `step` by means of `call`, which converts its `types=`.
        Raise UpcastFailed if it fails or returns no dict."""
        name, upcaster = self.steps[step]
        try:
            fields = _under_watch(call, upcaster, fields)
        except MemoryError:
            raise
        except Exception as error:
            # The error is the application's own, so keep it as the cause.
            raise UpcastFailed(f"{name}, from version {step}: {describe_error(error)}") from error
        if type(fields) is not dict:
            raise UpcastFailed(
                f"{name}, from version {step}: returned {type(fields).__name__}, not a dict"
            )
        return fields

    def lift_body(self, version: int, body: bytes) -> bytes:
        """Upcast one encoded value, and return it as the current version would encode it."""
        return encode(self.lift(version, _decode_fields(with_offsets(body))))

    def lift_bodies(self, version: int, payload: bytes) -> bytes:
        """Upcast an encoded list of values, and return it as the current version would encode
        it."""
        return encode([self.lift(version, fields) for fields in _decode_many(payload)])


def check_version(version: object, oldest: object, where: str) -> None:
    """Refuse invalid version numbers. `where` is for the error message."""
    if type(version) is not int or not 0 <= version <= VERSION_MAX:
        raise DefinitionError(
            f"{where}version={version!r}): a version is an integer from 0 to {VERSION_MAX}"
        )
    if type(oldest) is not int or not 0 <= oldest <= version:
        raise DefinitionError(
            f"{where}oldest={oldest!r}): the oldest readable version must be from 0 to {version}"
        )


def versions_of(cls: type, version: int, oldest: int) -> Versions:
    """Check the upcasters of a class that is being defined, and return its versions."""
    owner = cls.__qualname__
    steps: dict[int, tuple[str, Lift]] = {}
    for name, lift, step in upcasters(cls):
        where = f"{owner}.{name}"
        if step >= version:
            raise DefinitionError(
                f"{where} upcasts from version {step}, but {owner} has version {version}: raise "
                f"it to {step + 1}, or remove the upcaster"
            )
        if step < oldest:
            raise DefinitionError(
                f"{where} upcasts from version {step}, but the oldest readable version of {owner} "
                f"is {oldest}: remove the upcaster, or lower `oldest`"
            )
        if step in steps:
            raise DefinitionError(
                f"{where} and {owner}.{steps[step][0]} both upcast from version {step}. If they come "
                "from two branches, leave the one that a cluster has run as it is, give the other "
                f"from_version={version}, and raise the version of {owner} to {version + 1}"
            )
        steps[step] = name, lift
    missing = next((step for step in range(oldest, version) if step not in steps), None)
    if missing is not None:
        raise DefinitionError(
            f"{owner} has version {version} but no upcaster for version {missing}: add a static "
            f"method with @upcast(from_version={missing}), or `oldest={missing + 1}` if no log, "
            "snapshot or client holds older ones"
        )
    named = {step: (f"{owner}.{name}", lift) for step, (name, lift) in sorted(steps.items())}
    fields = frozenset(field_names(cls) if is_record(cls) else ())
    return Versions(owner, version, oldest, named, fields, cls, _inverses(cls, named))


def _inverses(cls: type, steps: dict[int, tuple[str, Lift]]) -> dict[int, tuple[str, Lift]]:
    """Return the inverses of a class's upcasters. One whose upcaster is overridden does not count."""
    inverses: dict[int, tuple[str, Lift]] = {}
    for name, function in _marked_functions(cls, "__inverts__", "inverse"):
        where = f"{cls.__qualname__}.{name}"
        for step, (upcaster_name, upcaster) in steps.items():
            if upcaster is not function.__inverts__:
                continue
            if step in inverses:
                raise DefinitionError(
                    f"{where} and {inverses[step][0]} are both the inverse of {upcaster_name}: keep one"
                )
            inverses[step] = where, function
    return inverses


def first_version_of(cls: type) -> Versions:
    """Return the versions of a record class that is known to have no upcasters."""
    return Versions(cls.__qualname__, 0, 0, {}, frozenset(field_names(cls)), cls)


def upcasters(cls: type) -> list[tuple[str, Lift, int]]:
    """Check and return the upcasters of a class and its bases, each as its name, its function and
    the version that it reads."""
    marked = _marked_functions(cls, "__upcasts__", "upcast")
    return [(name, function, function.__upcasts__) for name, function in marked]


def _marked_functions(cls: type, mark: str, decorator: str) -> list[tuple[str, Any]]:
    """Check and return the static methods of a class and its bases that have the attribute `mark`,
    each with its name. A method that a subclass overrides without the mark does not count.
    `decorator` is the name of the decorator that sets the mark, for error messages."""
    marked: dict[str, Any] = {}
    for base in reversed(cls.__mro__):
        for name, value in vars(base).items():
            if hasattr(getattr(value, "__func__", value), mark):
                marked[name] = value
            elif name in marked:
                del marked[name]
    checked: list[tuple[str, Any]] = []
    for name, method in marked.items():
        where = f"{cls.__qualname__}.{name}"
        if not isinstance(method, staticmethod):
            raise DefinitionError(
                f"{where}: an upcaster runs before the object exists; put @staticmethod below "
                f"@{decorator}"
            )
        function: Any = method.__func__
        if not inspect.isfunction(function) or not _is_plain(function):
            raise DefinitionError(f"{where} must be a plain function that returns the fields")
        parameters = list(signature_of(function).parameters.values())
        positional = [
            parameter
            for parameter in parameters
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
        ]
        if len(parameters) != 1 or len(positional) != 1:
            raise DefinitionError(f"{where} must take one argument, the fields as a dict")
        checked.append((name, function))
    return checked


def _is_plain(function: Callable[..., object]) -> bool:
    return not (
        inspect.iscoroutinefunction(function)
        or inspect.isgeneratorfunction(function)
        or inspect.isasyncgenfunction(function)
    )
