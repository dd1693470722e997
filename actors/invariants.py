"""Invariants: what must be true of the state after every command.

    @invariant
    def money_is_conserved() -> bool:
        return sum(account.cents for account in Account.all()) == Bank.at("main").issued

They never run in the logic process and never change a reply. `simulate` checks them after each
step, a replica checks them when it takes a snapshot, `leftfold upgrade --check` before and after a
release, and `leftfold replay --invariants` finds the command that broke one.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from types import CodeType
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

from attrs import frozen

from . import _native
from .app import App
from .codec.records import CLASSES_MAX
from .errors import ActorsError, DefinitionError
from .fields.text_keys import Key
from .protocol.plain_text import str_of
from .schema.routes import ActorType
lazy from .app_modules.opaque_objects import Namespace, globals_of
lazy from .machine_state.state import State

Invariant = Callable[..., object]
F = TypeVar("F", bound=Invariant)


class BrokenInvariant(ActorsError, AssertionError):
    """An invariant returned a false value, or raised an exception, which `__cause__` holds."""

    def __init__(self, name: str, detail: str = "") -> None:
        super().__init__(f"invariant {name} is broken{detail}")
        self.name = name


def invariant(function: F, /) -> F:
    """Mark a function, or a method of an actor, that returns whether the state is valid.

    It may also use `assert` and return None. A method is checked for every actor of its class. A
    standalone function must be defined in the App's module or in an actor's module. It can look
    actors up, or take a parameter such as `accounts: Mapping[str, Account]` to receive all accounts
    by key.

        class Wallet(Actor[str]):
            cents: int = 0

            @invariant
            def is_not_overdrawn(self) -> bool:
                return self.cents >= 0
    """
    code = getattr(function, "__code__", None)
    if code is None or code.co_flags & (inspect.CO_COROUTINE | inspect.CO_GENERATOR):
        raise DefinitionError(f"@invariant: {function!r} must be a plain function")
    vars(function)["__invariant__"] = True
    return function


def invariants_for(app: App, module: Mapping[str, Any]) -> list[Invariant]:
    """Return the invariants among a module's globals, except those that mention another App's
    actors."""
    own = {actor.cls for actor in app.actor_types.values()}
    return [function for function in _marked(module) if own.issuperset(_actors_named(function))]


@lru_cache(CLASSES_MAX)
def _hints(function: Invariant) -> dict[str, Any]:
    return get_type_hints(function)


@lru_cache(CLASSES_MAX)
def _methods_of(cls: type) -> list[Invariant]:
    return _marked(dict(inspect.getmembers_static(cls)))


def _actors_named(function: Any) -> set[type]:
    """Return the actor classes that a function's code or annotations mention."""
    names: set[str] = set()
    codes: list[CodeType] = [function.__code__]
    for code in codes:  # Comprehensions and nested functions are appended during the loop.
        names.update(code.co_names)
        codes += filter(inspect.iscode, code.co_consts)
    referenced = [globals_of(function).get(name) for name in names]
    referenced += [part for hint in _hints(function).values() for part in get_args(hint)]
    return {value for value in referenced if inspect.isclass(value) and "__actor__" in vars(value)}


def _marked(namespace: Mapping[str, Any]) -> list[Invariant]:
    functions = filter(inspect.isfunction, Namespace(namespace).values())
    return [function for function in functions if "__invariant__" in vars(function)]


@frozen(eq=False)
class Actors(Mapping[Key, Any]):
    """The live actors of one type, by key."""

    actor: ActorType
    state: State

    def __getitem__(self, key: Key) -> Any:
        encoded = self.actor.encode_key(key)
        try:
            return _with_key(self.state.actors[self.actor.id][encoded], encoded)
        except KeyError:
            raise NoSuchKey(f"there is no {self.actor.name} {key!r}") from None

    def __iter__(self) -> Iterator[Key]:
        return (self.actor.decode_key(key) for key in self.state.actors[self.actor.id])

    def __len__(self) -> int:
        return len(self.state.actors[self.actor.id])

    def all(self) -> Any:
        """Return all actors. An actor class has this method too, and in an expression this object
        stands for the class."""
        return self.values()

    def at(self, key: Key) -> Any:
        """Return the actor with this key, as `at` of an actor class does."""
        return self[key]

    def values(self) -> Any:
        """Return the actors without decoding and looking up each key."""
        instances = self.state.actors[self.actor.id]
        if issubclass(self.actor.cls, _native.ActorBase):
            return [_with_key(instance, key) for key, instance in instances.items()]
        return instances.values()


def _with_key(instance: Any, key: bytes) -> Any:
    """Tell a plain actor its key, and return it. Normally a transaction does that when it reaches
    the actor, but no transaction runs here."""
    if isinstance(instance, _native.ActorBase):
        _native.set_key(instance, key)
    return instance


class NoSuchKey(KeyError):
    """No command has reached this actor yet."""


@frozen
class Check:
    """One invariant, for a caller who wants every actor that breaks it."""

    function: Invariant
    actor: ActorType | None
    """The actor type, if the invariant is a method."""
    parameters: list[ActorType]
    """The actor type that each parameter of a standalone function asks for."""

    @property
    def name(self) -> str:
        """The invariant's name, as its `BrokenInvariant` gives it."""
        return (
            f"{self.actor.name}.{self.function.__name__}" if self.actor else self.function.__name__
        )

    def failures(self, state: State, read: Callable[[Any], Any]) -> dict[bytes | None, str]:
        """Map the key of each actor that breaks the invariant to the error that it raised, or to an
        empty string. The key None stands for the whole state. `read` is the machine's function that
        runs a check and rolls back its writes."""
        found: dict[bytes | None, str] = {}

        def note(key: bytes | None, *arguments: object) -> None:
            try:
                if _holds(self.function, *arguments) is not None:
                    found[key] = ""
            except Exception as error:  # noqa: BLE001 - the application's, whatever it is
                found[key] = _described(error)

        def run() -> None:
            if self.actor is None:
                note(None, *(Actors(actor, state) for actor in self.parameters))
                return
            for key, instance in state.actors[self.actor.id].items():
                note(key, _with_key(instance, key))

        run.__qualname__ = self.name
        try:
            read(run)
        except Exception as error:  # noqa: BLE001 - the machine has refused what it did
            return found or {None: _described(error)}
        return found


class Invariants:
    """The invariants of an App, ready to be checked."""

    def __init__(self, app: App, more: Iterable[Invariant] = ()) -> None:
        """Collect the app's invariants. Raises DefinitionError if the parameters of one cannot be
        filled."""
        actors = app.actor_types.values()
        modules = (sys.modules.get(actor.cls.__module__) for actor in actors)
        namespaces = [app.namespace, *(vars(module) for module in modules if module)]
        declared = [
            function for namespace in namespaces for function in invariants_for(app, namespace)
        ]
        self._functions = {check: _parameters(check, app) for check in (*declared, *more)}
        self._methods = [(actor, method) for actor in actors for method in _methods_of(actor.cls)]

    def __len__(self) -> int:
        return len(self._functions) + len(self._methods)

    def checks(self) -> list[Check]:
        """Return a `Check` for each invariant."""
        functions = (Check(function, None, actors) for function, actors in self._functions.items())
        return [*functions, *(Check(method, actor, []) for actor, method in self._methods)]

    def broken(self, state: State, read: Callable[[Any], Any]) -> Iterator[BrokenInvariant]:
        """Yield an error for each invariant that fails. `read` is the machine's function that runs
        a check and rolls back its writes."""
        return (verdict for verdict in self.verdicts(state, read) if verdict is not None)

    def verdicts(
        self, state: State, read: Callable[[Any], Any]
    ) -> Iterator[BrokenInvariant | None]:
        """Yield how each invariant fails, or None if it holds, in the order of `checks`."""
        for function, parameters in self._functions.items():
            arguments = (Actors(actor, state) for actor in parameters)
            yield _checked(read, function.__name__, partial(_holds, function, *arguments))
        for actor, method in self._methods:
            name = f"{actor.name}.{method.__name__}"
            yield _checked(read, name, partial(_all_hold, method, actor, state))


def _checked(
    read: Callable[[Any], Any], name: str, check: Callable[[], str | None]
) -> BrokenInvariant | None:
    """Run one invariant through `read`, and return how it is broken, or None if it holds."""

    def run() -> str | None:
        return check()

    run.__qualname__ = name
    try:
        detail = read(run)
    except Exception as error:  # noqa: BLE001 - the application's, whatever it is
        broken = BrokenInvariant(name, f": {_described(error)}")
        broken.__cause__ = error
        return broken
    return None if detail is None else BrokenInvariant(name, detail)


def _described(error: Exception) -> str:
    return f"{type(error).__name__}: {str_of(error)}".removesuffix(": ")


def _holds(function: Invariant, *arguments: object) -> str | None:
    """Run an invariant. Return None if it holds, or else the detail for its error, which is
    empty."""
    result = function(*arguments)
    return None if result is None or result else ""


def _all_hold(method: Invariant, actor: ActorType, state: State) -> str | None:
    """Run a method for each actor of a type. Return None if it always holds, or else the detail for
    its error, which names the first actor that breaks it."""
    for key, instance in state.actors[actor.id].items():
        if _holds(method, _with_key(instance, key)) is not None:
            return f" for {actor.decode_key(key)!r}"
    return None


def _parameters(function: Invariant, app: App) -> list[ActorType]:
    """Return the actor type that each parameter of an invariant asks for."""
    by_class = {actor.cls: actor for actor in app.actor_types.values()}
    names = inspect.signature(function).parameters
    hints = _hints(function) if names else {}
    actors: list[ActorType] = []
    for name in names:
        hint = hints.get(name)
        actor = by_class.get(get_args(hint)[-1]) if get_origin(hint) is Mapping else None
        if actor is None:
            raise DefinitionError(
                f"@invariant {function.__name__}: annotate {name} as Mapping[KEY, CLASS], with an "
                f"actor class of App {app.name!r}"
            )
        actors.append(actor)
    return actors
