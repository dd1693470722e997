"""Controls what a class's `__post_init__`, its *hook*, may change when an instance is decoded.

msgspec runs the hook on each object that it decodes. But the sender has run it already, and a
second run of `self.price *= 2` would give the receiver another price. So the hook's effect depends
on where the data comes from:

    a message          The hook only checks it, and fills in the fields that the sender lacked.
    an operator        Nobody has constructed the object, so the hook may change it.
    another build      The hook may change it, but does not undo a handler's write to a field that
                       it only initializes: an `init=False` field that it assigns without reading.
    the same build     A snapshot is restored exactly, so the hook does not run, unless it may
                       compute attributes that are not fields.

declared/hook_runs.py says when a hook runs in a command.

`DataOrigin` names these sources. A message is CLIENT if it is a client's request, and otherwise
OTHER. A *build* is one version of the app. A *computed* field is one with `init=False`.

`divert_hooks` replaces each class's hook with a `_HookMethod`. When a decoder calls the hook, that
descriptor calls `Hook.on_decoding` instead, which applies the table above. It reads the source from
`Decoding`, which `decoding_from` and `decoding_other_build` set.
"""

import dataclasses
from collections.abc import Callable, Collection, Generator, Iterable, Mapping
from contextlib import contextmanager
from enum import Enum, auto
from functools import cached_property, partial
from types import FunctionType, MemberDescriptorType, MethodType
from typing import Any, ClassVar, NoReturn, cast

import attrs
from msgspec import inspect

from .. import _native
from ..codec.former_names import former_names_of
from ..codec.integers import decoder, encode
from ..codec.records import GIVEN, HOOKS, field_names
from ..protocol.entry_rules import RUNNING_ENTRY
from .default_values import can_change

UNSET: Any = object()
"""Stands for the value of a field that the instance does not have."""


class DataOrigin(Enum):
    """What is being decoded."""

    SNAPSHOT = auto()  # of the same build
    OTHER_BUILD = auto()
    CLIENT = auto()  # a request, which may lack the fields that its sender's build lacks
    OPERATOR = auto()  # typed in, so nobody has constructed it
    OTHER = auto()


_SNAPSHOT = DataOrigin.SNAPSHOT
"""Reading a member from its enum is slow."""


class Decoding:
    """The context of the running decoder. Class variables are safe, since one thread runs all
    handlers of a process."""

    source: ClassVar[DataOrigin] = DataOrigin.OTHER
    stored: ClassVar[Mapping[str, Mapping[str, Collection[str]]]] = {}
    """The fields that another build has written, with their former names, by the name of their
    class."""
    body: ClassVar[Any] = b""
    """What `decoding_from` is decoding."""


@contextmanager
def decoding_other_build(schema: Mapping[str, Any]) -> Generator[None]:
    """Treat the state that is decoded in this block as written by a build with this schema."""
    before, classes = (Decoding.source, Decoding.stored), schema.get("classes", {})
    Decoding.source = DataOrigin.OTHER_BUILD
    Decoding.stored = {
        name: {field["name"]: field.get("was", ()) for field in body["fields"]}
        for name, body in classes.items()
    }
    try:
        yield
    finally:
        Decoding.source, Decoding.stored = before


def decoding_from(source: DataOrigin, decode: Callable[[Any], Any], body: Any) -> Any:
    """Return `decode(body)`, and tell the hooks that the objects come from this source."""
    if Decoding.source is DataOrigin.OTHER_BUILD:
        return decode(body)
    before = Decoding.source, Decoding.body
    Decoding.source, Decoding.body = source, body
    try:
        return decode(body)
    finally:
        Decoding.source, Decoding.body = before


def state_decoder(hint: Any) -> Callable[[Any], Any]:
    """Return a function that decodes values of this type exactly as they were stored."""
    return partial(decoding_from, DataOrigin.SNAPSHOT, decoder(hint))


class _Unreadable:
    """Stands in for a field's value, to find out whether a hook uses it."""

    def _refuse(self, *_: object) -> NoReturn:
        raise TypeError("the hook reads this field")

    __bool__ = __eq__ = __ne__ = __repr__ = __getattribute__ = _refuse


def _has_other_slots(cls: type) -> bool:
    """Return whether a class has slots that are not fields."""
    attributes = (item for base in cls.__mro__ for item in vars(base).items())
    slots = {name for name, value in attributes if isinstance(value, MemberDescriptorType)}
    return not slots <= {*field_names(cls)}


class Hook:
    """The hook of one class."""

    def __init__(self, cls: type, function: Callable[[Any], None]) -> None:
        self.cls, self.function, self.names = cls, function, field_names(cls)
        fields: Any = attrs.fields(cls) if attrs.has(cls) else dataclasses.fields(cast(Any, cls))
        self.computed = {field.name: field.default for field in fields if not field.init}
        """The fields with `init=False`, and their defaults."""
        self.is_needed = (attrs.has(cls) and cls.__dictoffset__ != 0) or _has_other_slots(cls)
        """Whether the hook may compute attributes that are not fields, which no snapshot holds."""
        self.has_only_fields = cls.__dictoffset__ != 0 and not attrs.has(cls)
        """Whether an instance's `__dict__` may hold nothing but fields."""

    @cached_property
    def decode(self) -> Callable[[Any], Any]:
        """A function that decodes an instance exactly as it was stored."""
        return state_decoder(self.cls)

    def values(self, instance: object) -> dict[str, Any]:
        """Return the values of an instance's fields, with UNSET for those that are missing."""
        return {name: getattr(instance, name, UNSET) for name in self.names}

    def run(self, instance: object, is_kept: Callable[[str], bool]) -> dict[str, Any]:
        """Run the hook, and undo its initialization of the fields for which `is_kept` is true.
        Returns the former values of the fields that it has changed."""
        before = self.values(instance)
        self.function(instance)
        return self.changes(instance, before, is_kept)

    def changes(
        self, instance: object, before: dict[str, Any], is_kept: Callable[[str], bool]
    ) -> dict[str, Any]:
        """Do the part of `run` that follows the hook. `before` has the fields' values from before
        the hook."""
        changed: dict[str, Any] = {}
        for name, current in self.values(instance).items():
            former = before[name]
            if former is current:
                continue
            if former == current:
                # The hook has made an equal copy of a mutable value. Put the original back, since
                # other references may lead to it.
                is_replaced = name in self.computed and can_change(former)
                if is_replaced and encode(former) == encode(current):
                    object.__setattr__(instance, name, former)
                continue
            may_keep = name in self.computed and former is not UNSET and is_kept(name)
            if may_keep and self._initializes(instance, name):
                object.__setattr__(instance, name, former)
            else:
                changed[name] = former
        return changed

    def _initializes(self, instance: object, name: str) -> bool:
        """Return whether the hook assigns a field without reading it. To find out, run the hook
        with an unreadable value in that field, and then restore all fields."""
        before, unreadable = self.values(instance), _Unreadable()
        object.__setattr__(instance, name, unreadable)
        try:
            self.function(instance)
            return getattr(instance, name) is not unreadable
        except TypeError, AttributeError, ValueError:
            return False
        finally:
            for field, value in before.items():
                if value is not UNSET:
                    object.__setattr__(instance, field, value)

    def on_decoding(self, instance: object) -> None:
        """Run the hook on a decoded object, as far as its source allows. msgspec calls this instead
        of the hook."""
        source, rules = Decoding.source, RUNNING_ENTRY.rules
        if source is _SNAPSHOT and rules.hooks_keep_writes and not self.is_needed:
            return
        # Both flags of `rules` are true, except in the replay of older cluster versions.
        if rules.values_unchanged and source in (DataOrigin.CLIENT, DataOrigin.OTHER):
            # A message is only checked.
            _native.unlogged(self._check_decoded, instance)
        elif not self.computed or not rules.hooks_keep_writes:
            self.function(instance)
        elif source in (DataOrigin.CLIENT, DataOrigin.OPERATOR):
            self.run(instance, lambda _: False)  # No handler has written to it, so keep no field.
        else:
            self.run(instance, self._is_stored)  # Keep the computed fields that were stored.

    def check_copy(self, instance: object) -> None:
        """Run the hook on a copy, only to see whether it raises."""
        self.function(self.decode(encode(instance)))

    def _check_decoded(self, instance: object) -> None:
        """Run the hook, and undo its changes to the values that were sent, at any depth."""
        values = self.values(instance)
        # The hook may change a mutable value in place. Only the encoding can show and undo that.
        body = encode(instance) if any(map(can_change, values.values())) else None
        sent = {
            name: value
            for name, value in values.items()
            if not self._may_fill_in(instance, name, value)
        }
        self.function(instance)
        for name, value in sent.items():
            object.__setattr__(instance, name, value)
        if body is not None and encode(instance) != body:
            original = self.decode(body)
            for name in sent:
                object.__setattr__(instance, name, getattr(original, name))

    @cached_property
    def _defaults(self) -> dict[str, Any]:
        """The value that a decoder fills in for each omitted field, unless the app's own factory
        makes it."""
        defaults: dict[str, Any] = {}
        for field in cast(inspect.DataclassType, inspect.type_info(self.cls)).fields:
            factory: Any = field.default_factory
            if factory in (list, dict, set, tuple):
                defaults[field.name] = factory()
            elif not field.required:
                defaults[field.name] = getattr(factory, "original", field.default)
        return defaults

    def _may_fill_in(self, instance: object, name: str, value: object) -> bool:
        """Return whether the hook may fill in a field, because the sender's build may lack that
        field. A decoder gives a missing field its default, so any other value was sent."""
        if value is UNSET:
            return True
        if name not in self._defaults or value != self._defaults[name]:
            return False
        if name not in self.computed or not self._initializes(instance, name):
            return True
        # The hook initializes this computed field, and a handler may since have changed it to a
        # value that happens to be the default. So the field counts as missing only if its name is
        # nowhere in a client's request.
        return Decoding.source is DataOrigin.CLIENT and name.encode() not in bytes(Decoding.body)

    def _is_stored(self, name: str) -> bool:
        """Return whether the build that wrote the object had this field, under any name."""
        stored = Decoding.stored.get(self.cls.__name__)
        if stored is None or name in stored:
            return True
        if not RUNNING_ENTRY.rules.hooks_follow_renames:
            return False
        # Either this build has renamed the field, or the other one has, as before a rollback.
        is_renamed = any(former in stored for former in former_names_of(self.cls).get(name, ()))
        return is_renamed or any(name in former_names for former_names in stored.values())


def hook_of(cls: type) -> Hook | None:
    """Return the hook of a record class, if it has one."""
    if hook := cls.__dict__.get("__hook__"):
        return hook
    name = next((name for name in HOOKS if hasattr(cls, name)), None)
    if name is None or hasattr(cls, GIVEN):  # leftfold has added the hook of a model.
        return None
    function = getattr(cls, name)
    # If the hook is diverted already, `written` is the function that the app's author wrote.
    hook = cast(Any, cls).__hook__ = Hook(cls, getattr(function, "written", function))
    return hook


class _HookMethod(staticmethod):  # pyright: ignore[reportMissingTypeArgument]
    """The descriptor that replaces a hook in its class. It can tell construction from decoding,
    since `__init__` gets the hook from the instance, and msgspec gets it from the class. It is a
    `staticmethod` so that whatever reads the app's code still finds the function."""

    def __get__(self, instance: object, owner: Any = None) -> Any:
        function: Any = cast(Any, self).__func__
        if instance is not None:
            return MethodType(partial(_on_construction, function), instance)
        decoded: Any = partial(_on_decoding, function, owner)
        decoded.written, decoded.__qualname__ = function, function.__qualname__
        decoded.__name__ = function.__name__
        return decoded


def _on_construction(function: Any, instance: object, *arguments: Any, **named: Any) -> Any:
    """Run the hook for a constructor. Within a command, declared/hook_runs.py watches that run."""
    runs = _native.hook_runs()
    if runs is None:
        return function(instance, *arguments, **named)
    return runs.construct(instance, partial(function, instance, *arguments, **named))


def _on_decoding(function: Any, owner: type, instance: object, *arguments: Any) -> Any:
    hook = hook_of(owner)
    if hook is None or type(instance) is not owner:  # The hook of a subclass calls this one.
        return function(instance, *arguments)
    return hook.on_decoding(instance)


def divert_hooks(classes: Iterable[type]) -> bool:
    """Make the decoding of these classes go through `Hook.on_decoding`. Returns whether any class
    with a hook has fields with `init=False`."""
    has_computed = False
    for cls in classes:
        name = HOOKS[0] if attrs.has(cls) else HOOKS[1]  # The two libraries name it differently.
        owner = next((base for base in cls.__mro__ if name in vars(base)), None)
        if owner is None:
            continue
        hook = hook_of(cls)
        if hook is None:
            continue
        if hook.computed:
            has_computed = True
        function = vars(owner)[name]
        if isinstance(function, FunctionType):  # It has not been diverted yet.
            setattr(owner, name, _HookMethod(function))
    return has_computed
