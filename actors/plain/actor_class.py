"""`Actor`: the base of actors that are plain classes.

A subclass is an actor type from the moment it is defined. Its annotated attributes are its state, and
each `@command`, `@query` and `@timer` gets a message class (methods.py). It is an attrs class with
slots, like an `@actor` class, so snapshots and versions are the same for both styles.

The metaclass `ActorClass` does the work, with the helpers that follow it. `Actor` itself comes
last. `Definitions.rules` are the rules under which the build is imported: a build from an old log
must get the same classes as when it was new.
"""
# The lookups are the context's, which keeps them out of its public names:
# pyright: reportPrivateUsage=false

import dataclasses
import inspect
from abc import ABCMeta
from collections.abc import Callable, Iterable, Sequence
from types import FunctionType, MethodType
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    Self,
    TypeVar,
    cast,
    dataclass_transform,
    get_args,
    get_origin,
)

import attrs

from .. import _native
from ..access import Allow, admits_all_of, class_guard, guard_of, set_class_guard
from ..access.private_events import AudienceOption, set_audience_option
from ..actor import Declaration, Mark, Method, checked_method, define_actor
from ..app_modules.class_scope import signature_of
from ..checks.notices.refusals import all_at_once, going_on, refuse, refuse_new_code
from ..context import Context
from ..errors import ContextMisuse
from ..fields.aliases import has_default, without_alias
from ..fields.default_values import with_own_defaults
from ..fields.field_rules import check_nothing_cached
from ..fields.text_keys import text_key_for
from ..indexes.indexes import Index
from ..message import check_id, former_names, is_message, message_class
from ..protocol.rules import Definitions
from ..schema.removals import listed_names
from ..schema.routes import decode_key
from ..versions import check_version, versions_of
from . import inheritance
from .annotated_constants import declare_constants
from .methods import function_of, make_method

K = TypeVar("K")
RESERVED = ("key", "context", "at")
"""The names that an actor class must not define. It may define the names of the lookups, such as
`find` and `all`, and then loses those lookups."""


@dataclass_transform(eq_default=False, field_specifiers=(attrs.field, dataclasses.field))
class ActorClass(ABCMeta):
    """The metaclass of `Actor`. It derives from ABCMeta only so that an ABC can be a base."""

    __instancecheck__ = type.__instancecheck__
    __subclasscheck__ = type.__subclasscheck__

    @all_at_once()
    def __new__(
        cls,
        name: str,
        bases: tuple[type, ...],
        namespace: dict[str, Any],
        *,
        allow: Allow | None = None,
        audience: AudienceOption | None = None,
        was: str | Iterable[str] = (),
        id: int | None = None,
        emits: Iterable[type] = (),
        version: int = 0,
        oldest: int = 0,
        indexes: Iterable[Index] = (),
        removed: str | Iterable[str] = (),
    ) -> ActorClass:
        """Make an actor class from its `class` statement.

        Two classes are made. `written` is the class as the author wrote it. From it, attrs makes
        `defined`, the copy with slots that is returned. `defined` then gets its methods, its
        options, and last its `Declaration`, which the App reads.

        A tuple or enum key is stored as text. `text_key` then describes it, and `key` is str.
        """
        # Two classes need none of the work below: `Actor` itself, and the copy with slots that
        # attrs makes of each actor class.
        if "__attrs_attrs__" in namespace or _native.ActorBase in bases:
            return super().__new__(cls, name, bases, namespace)
        inheritance.check_bases(name, bases)
        written = super().__new__(cls, name, bases, namespace)
        where = f"class {name}(Actor[...], "
        check_id(id, where)
        check_version(version, oldest, where)
        check_nothing_cached(written)
        declare_constants(written)
        text_key = text_key_for(without_alias(_key_hint(written)), name)
        key = str if text_key else _key_type(written)
        defined: Any = define_actor(written, key, tuple(emits), eq=False, transform=_fields)
        inheritance.keep_state_in_slots(defined)
        if not inheritance.enforces_abstract_methods(defined):
            defined.__abstractmethods__ = frozenset()
        for mixin in filter(inheritance.is_mixin, defined.__mro__):
            _declare_timers(mixin)
        for reserved in sorted(set(RESERVED) & {*namespace, *attrs.fields_dict(defined)}):
            refuse(f"{name}.{reserved}: every Actor has this name already; choose another")
        if "__classcell__" in namespace:
            # Make `super()` in the methods refer to the class with slots, which replaces `written`.
            namespace["__classcell__"].cell_contents = defined
        names = (name, *former_names(was))
        methods = tuple(_methods(defined, names, key))
        defined.__key_type__ = text_key or key
        if indexes:
            defined.__indexes__ = (indexes,) if isinstance(indexes, Index | str) else (*indexes,)
        if removed:
            defined.__removed__ = listed_names(removed, f"{where}removed=...)")
        set_class_guard(defined, allow, key)
        set_audience_option(defined, audience)
        guards = class_guard(defined), *(method.guard for method in methods)
        if text_key:
            # Check each guard again as for a tuple key. Such a key travels as text, but is no
            # caller's name, so `allow="owner"` must be refused.
            for guard in filter(None, guards):
                guard_of(guard.allow, name, tuple)
        # Bind the class method `at` once, and not at each call.
        defined.at = vars(_native.ActorBase)["at"].__get__(None, defined)
        versions = versions_of(defined, version, oldest)
        defined.__actor__ = Declaration(id, key or object, tuple(emits), methods, versions, names)
        return defined

    def __setattr__(cls, name: str, value: object) -> None:
        # Only leftfold's own descriptors may take the place of a field's slot.
        is_descriptor = hasattr(type(value), "__get__")
        fields = () if is_descriptor else getattr(cls, "__attrs_attrs__", ())
        if name not in RESERVED and any(field.name == name for field in fields):
            refuse_new_code(
                f"{cls.__qualname__}.{name} is a field, so it cannot be assigned on its class",
                f"Assign it in a command. For a constant, write `{name}: ClassVar[...]`",
            )
        super().__setattr__(name, value)

    if not TYPE_CHECKING:  # Type checkers would lose the constructor's parameters.

        def __call__(cls, /, *arguments: object, **named: object) -> Any:
            """Make an actor outside the state, as a unit test may. The machine uses
            `__construct__`."""
            if _native.fails_lost_calls():
                name = cls.__qualname__
                raise ContextMisuse(
                    f"{name}(...) makes an object that is not in the state, so its changes would be "
                    f"lost: get the actor with {name}.at(key), or a copy with `copy.deepcopy`"
                )
            return super().__call__(*arguments, **named)

        @property
        def __signature__(cls) -> inspect.Signature:
            """The constructor's signature. Otherwise `inspect` and `help` would show the signature
            of `__call__`."""
            return inspect.signature(MethodType(cls.__init__, cls))

    # On the metaclass, so that an actor may still have a field or a method of this name.
    def count(cls, **conditions: Any) -> int:
        """How many actors meet these conditions, written as for `find`. If an index covers every
        condition, no actors are read, and the scan limit does not apply."""
        return _context()._lookup(cls).count(conditions)


def _fields(cls: type, found: list[Any]) -> list[Any]:
    """Transform the fields of an actor class. A field without a default may follow one that has
    one, and is then passed by keyword."""
    fields = with_own_defaults(cls, inheritance.with_mixin_fields(cls, found, RESERVED))
    transformed: list[Any] = []
    follows_default = False
    for field in fields:
        is_required = field.default is attrs.NOTHING
        needs_keyword = is_required and follows_default
        transformed.append(field.evolve(kw_only=True) if needs_keyword else field)
        if not is_required:
            follows_default = True
    return transformed


def _declare_timers(mixin: type) -> None:
    """Give a mixin's @timer methods message classes, so that `Mixin.expire()` builds a message for
    `set_timer`, as it does on an actor class."""
    for name, function in list(vars(mixin).items()):
        mark = getattr(function, "__leftfold__", None)
        if (
            isinstance(function, FunctionType)
            and mark
            and mark.kind == "on_timer"
            and mark.is_plain
        ):
            setattr(mixin, name, make_method(mixin, name, function, mark, [mixin.__name__], None))


def _key_type(cls: type) -> type | None:
    """Return the type of a class's keys, or None for a generic base whose subclasses name the
    type."""
    if not Definitions.rules.keys_follow_parameters:
        # Older rules take the first type argument of a generic actor base for the key, even if
        # that base passes another argument on to `Actor[...]`.
        bases = (base for owner in cls.__mro__ for base in vars(owner).get("__orig_bases__", ()))
        actor_bases = (base for base in bases if isinstance(get_origin(base), ActorClass))
        first_arguments = (get_args(base)[0] for base in actor_bases)
        first_class = next((hint for hint in first_arguments if isinstance(hint, type)), None)
        if first_class:
            return first_class
    key = _key_hint(cls)
    key = without_alias(key.__default__ if has_default(key) else key)
    return key if isinstance(key, type) else None


def _key_hint(written: Any) -> Any:
    """Return the type argument that a class, or a base such as `Base[int]`, passes on to
    `Actor[...]`. The result is a TypeVar if none of them has named the type."""
    cls: type[Any] = get_origin(written) or written
    bases: tuple[Any, ...] = vars(cls).get("__orig_bases__", cls.__bases__)
    key: Any = K
    for base in bases:
        if isinstance(key, TypeVar) and isinstance(get_origin(base) or base, ActorClass):
            key = _key_hint(base)
    # If the key is one of the class's own parameters, substitute the argument given for it.
    arguments = dict(zip(cls.__parameters__, get_args(written), strict=False))
    return arguments.get(key, key)


def _methods(cls: type, names: tuple[str, ...], key: type | None) -> Iterable[Method]:
    """Collect the methods of an actor class. An inherited method gets a message of this class, and
    an override inherits the decorator.

    A `Mark` is what a decorator such as `@command` has noted on a function. The first loop goes
    from the farthest base to the class itself, and keeps the nearest function and the nearest mark
    of each name, which may come from different classes. The second loop makes the methods.
    """
    functions: dict[str, FunctionType] = {}
    marks: dict[str, Mark] = {}
    marks_by_base: dict[str, dict[type, Mark]] = {}
    for base in reversed(cls.__mro__):
        for name, value in vars(base).items():
            functions[name] = function_of(value)
            mark = getattr(functions[name], "__leftfold__", None)
            if not isinstance(mark, Mark):
                continue
            overrides_guarded = name in marks and marks[name].allow
            if overrides_guarded and not mark.allow and not mark.internal:
                refuse(
                    f"{base.__name__}.{name} overrides a method that has `allow=`, and its "
                    "decorator has none: repeat the option, or remove the decorator to inherit it"
                )
            # An explicit id belongs to the base's message, so an inherited mark loses it.
            marks[name] = mark if base is cls else attrs.evolve(mark, id=None)
            marks_by_base.setdefault(name, {})[base] = mark
    for name, mark in marks.items():
        _check_no_restriction_is_hidden(cls, name, marks_by_base[name])
        function = functions[name]
        posted = cast(object, mark.message)
        # For `@returned(credit)` in the class that defines `credit`, the mark holds the bare
        # function. Its message class exists only now.
        if isinstance(posted, FunctionType):
            mark = attrs.evolve(mark, message=message_class(getattr(cls, posted.__name__, posted)))
        # A mistake in one method must not hide those in the others. A *plain* method takes ordinary
        # arguments instead of a message. For a query, `is_plain` is None and the signature decides.
        with going_on(at=function):
            if mark.is_plain or (mark.is_plain is None and not _takes_message(function)):
                method: Any = make_method(cls, name, function, mark, names, key)
                setattr(cls, name, method)
                yield method.declared
            else:
                yield checked_method(cls, name, function, mark, key, context_is_optional=True)


def _check_no_restriction_is_hidden(cls: type, name: str, marks: dict[type, Mark]) -> None:
    """Refuse a class in which one base's inherited method hides a later base's stricter override.

    Take `class C(A, B)`, where both derive from `Base`, and only `B` overrides `pay` with a
    stricter guard. Each actor class has its own copy of the methods that it inherits, so `C` would
    find `A`'s copy of `Base.pay` first. Choosing `B.pay` instead would change how old logs replay,
    so the class is refused.

    `marks` has the method's decorator in each base, with the nearest base last.
    """
    # Inherited copies share their mark, so the farthest base with a mark is the one that wrote it.
    # In the example, `nearest` is A, and `overrider`, the nearest base that wrote a mark, is B.
    origins: dict[int, type] = {}
    for base, mark in marks.items():
        origins.setdefault(id(mark), base)
    *_, nearest = marks
    *_, overrider = origins.values()
    is_hidden = overrider not in nearest.__mro__
    if is_hidden and Definitions.are_checked and _may_admit_more(marks[nearest], marks[overrider]):
        refuse(
            f"{cls.__qualname__}: an earlier base hides {overrider.__name__}.{name}, which restricts "
            f"its callers: list {overrider.__name__} first, or give {cls.__name__}.{name} its own decorator"
        )


def _may_admit_more(mark: Mark, other: Mark) -> bool:
    """Return whether the options in `mark` may admit a caller that those in `other` refuse."""
    if mark.internal:
        return False
    if other.internal or (mark.web and not other.web):
        return True
    return other.allow is not None and not admits_all_of(other.allow, mark.allow)


def _takes_message(function: FunctionType) -> bool:
    """Return whether a query takes a message class, as in `(self, query: SomeCommand)`, and not
    ordinary arguments."""
    code = function.__code__
    second_name = code.co_varnames[1] if code.co_argcount > 1 else ""  # The one after `self`.
    parameter = signature_of(function).parameters.get(second_name)
    hint = parameter and parameter.annotation
    if isinstance(hint, str):
        hint = function.__globals__.get(hint)
    # A request derives from `Command[Reply]`, and so has `__orig_bases__`.
    return isinstance(hint, type) and is_message(hint) and hasattr(hint, "__orig_bases__")


class Actor(_native.ActorBase, Generic[K], metaclass=ActorClass):
    """The base class of actors. There is one actor per key. In this example, keys are strings:

        class Counter(Actor[str]):
            count: int = 0

            @command
            def add(self, amount: int) -> int:
                self.count += amount
                return self.count

        fold = Folded(App(actors=[Counter]))
        assert fold.at(Counter, "visits").add(2) == 2

    The first command for a key creates its actor with default field values, unless the class
    has a `@command(creates=True)`. The class can inherit fields and methods from an `Actor` base,
    and from any number of ordinary classes. Options go after the base class:

    - `allow`: who may call the actor and receive its events. Pass "owner" (the caller whose name is
      the key), "users" (any named caller), "anyone", or a function that takes the actor and returns
      the permitted names. Other clients get `Forbidden`.
    - `audience`: with "stored" (the default), the `allow` function runs when an event is emitted,
      and the recipients' names are stored. With "current", the function runs when the event is
      delivered to pages, and no names are stored.
    - `indexes`: a list of compound indexes; see `Index`.
    - `emits`: events for pages that other code builds, and that the actor's own guard should cover.
    - `was`: its former name, after a rename.
    - `removed`: the fields and methods that you have deleted. Their stored values may be dropped.
    - `version`, `oldest`: the class's current version, and the oldest version that it can still
      read. Both start at 0.
    - `id`: when converting an `@actor` class to an `Actor`, pass its old id to keep its data.
    """

    __slots__ = ()
    __decode_key__ = staticmethod(decode_key)

    if TYPE_CHECKING:

        @property
        def key(self) -> K:
            """The key of this actor."""
            ...

        @property
        def context(self) -> Context:
            """The context of the running command or query, for this actor."""
            ...

        @classmethod
        def at(cls, key: K, /) -> Self:
            """The actor with this key. A missing actor is created. However, if the class has a
            `@command(creates=True)`, you must call that command first. Until then, any other use
            raises `Rejected`."""
            ...

    @classmethod
    def exists(cls, key: K, /) -> bool:
        """Whether there is an actor with this key."""
        return _native.actor_exists(cls, key)

    @classmethod
    def all(cls) -> list[Self]:
        """All actors of this type, oldest first. Fails if there are more than 100,000; in that
        case, paginate with `find`."""
        return _context()._lookup(cls).all()

    @classmethod
    def find(
        cls,
        *,
        order_by: str | Sequence[str] | None = None,
        limit: int | None = None,
        after: Any = None,
        **conditions: Any,
    ) -> list[Self]:
        """The actors whose fields meet all conditions.

            @query
            def richest() -> list[str]:
                accounts = Account.find(cents__gte=100, order_by="-cents", limit=10)
                return [account.key for account in accounts]

        A condition is `field=value`, `field__in=values`, or a range with `__gt`, `__gte`, `__lt` or
        `__lte`. `field__startswith` matches a prefix of a string or tuple. These conditions also
        work on `key`. `field__contains` tests membership in a collection.

        The result is sorted by the field or fields in `order_by`, and then by key. A leading `-`
        sorts a field in descending order. For the next page, set `after` to the last actor's
        `(*sort_values, key)`. If you sort only by key, pass just the key.
        """
        return _context()._lookup(cls).find(conditions, order_by, limit, after)


_context: Callable[[], Any] = _native.active_context
