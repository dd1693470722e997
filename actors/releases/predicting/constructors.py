"""Finds what stored objects lack, by watching the constructors of both builds run.

    def __init__(self):
        configure(self)  # This now sets `unit`, which no stored object has.

The judge of a release sees only the attributes that a class's own code names, so it would miss
`unit`. This file observes real objects instead: those that the actors' default factories build, and
those that a check's replay of commands builds. These are only samples, so no replicated verdict
uses them: they serve screening.py and `leftfold upgrade --check`.

Conversely, the judge keeps an attribute that the new methods no longer assign by name. A trial of the
new constructor shows whether the attribute is really gone.

The *judge* is the code that decides, alike on all replicas, whether a build can take over the
state. *Screening* is the leader's check before that, which may rest on guesswork. There are three
checks here:

- `unconverted_attributes`: the new constructors set an attribute that no stored object has.
- `abandoned_attributes`: stored objects have an attribute that the new code no longer sets.
- `factory_differences`: a new actor would start with another value than the stored ones did.
"""

import inspect
import sys
from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial
from types import CodeType
from typing import Any, cast

from ...app import App
from ...machine_state.state import State
from ...module_watch.watch import ModuleWatch
from ...schema.routes import ActorType
from ...undeclared.converting.adaptation import unnamed_attributes
from ...undeclared.converting.differences import NOTHING, differences
from ...undeclared.converting.object_graph import Anatomy
from ...undeclared.naming.renames import Renames
from ...undeclared.storable import kinds
from ..converting.build_change import rules_of
from ..judging.build_pair import BuildPair

Attributes = dict[str, set[str]]
"""Names of attributes, by the name of their class."""
SAMPLES_MAX = 1_000
"""How many calls of one constructor are watched."""
DIFFERENCES_SHOWN_MAX = 10
TRIAL_ARGUMENTS: tuple[object, ...] = (1, "1", (), None)
"""A constructor is tried with each of these values for all of its required arguments."""


def holds_objects(app: App) -> bool:
    """Tell whether the App's actors may hold objects that no schema describes."""
    return any(actor.graph_codec.may_hold_undeclared for actor in app.actor_types.values())


@contextmanager
def watching_constructors(app: App) -> Generator[Attributes]:
    """Within this block, collect the attributes that the App's own objects have when their
    `__init__` returns. An attribute that has a default on its class is left out."""
    built: Attributes = defaultdict(set)
    monitoring, anatomy = sys.monitoring, Anatomy(app.shapes)
    classes = app.shapes.names.classes.values() if holds_objects(app) else ()
    constructors = {cls: code for cls in classes if (code := _constructor_of(cls, app))}
    calls_left = dict.fromkeys(constructors.values(), SAMPLES_MAX)

    def on_return(code: CodeType, *_: object) -> object:
        with suppress(Exception):  # An error here must not change what the constructor does.
            instance = sys._getframe(1).f_locals[code.co_varnames[0]]  # pyright: ignore[reportPrivateUsage]
            cls = instance.__class__
            # Skip the return from a base's constructor, since the subclass's has yet to finish.
            if constructors.get(cls) is code:
                names = (name for name, _ in anatomy.attributes(instance))
                built[cls.__qualname__].update(
                    n for n in names if not kinds.has_class_default(cls, n)
                )
        calls_left[code] -= 1
        return monitoring.DISABLE if calls_left[code] <= 0 else None

    # `sys.monitoring` has six ids for tools. Take the highest free one.
    tool = next((id for id in range(5, -1, -1) if monitoring.get_tool(id) is None), None)
    if tool is None or not constructors:
        yield built
        return
    monitoring.use_tool_id(tool, "leftfold's check of constructors")
    try:
        monitoring.register_callback(tool, monitoring.events.PY_RETURN, on_return)
        for code in calls_left:
            monitoring.set_local_events(tool, code, monitoring.events.PY_RETURN)
        yield built
    finally:
        monitoring.free_tool_id(tool)


def _constructor_of(cls: Any, app: App) -> CodeType | None:
    """Return the code of a class's `__init__`, or None if it need not be watched: a declared class
    has a schema, and a class with `__getattr__` never lacks an attribute."""
    if cls in app.shapes.classes or hasattr(cls, "__getattr__"):
        return None
    return getattr(inspect.unwrap(cls.__init__), "__code__", None)


def built_by_factories(app: App, watch: ModuleWatch | None = None) -> Attributes:
    """Return the attributes of the objects that a new actor starts with. The App must be loaded. If
    the App may run commands later, pass its `watch`, which undoes what the factories change in its
    modules."""
    with watching_constructors(app) as built:
        for actor in app.actor_types.values():
            if actor.graph_codec.may_hold_undeclared:
                with suppress(Exception):  # A factory may need a command's context.
                    _new_actor(actor, watch)
    return built


def _new_actor(actor: ActorType, watch: ModuleWatch | None) -> object:
    return actor.blank() if watch is None else watch.run(actor.blank)


def stored_attributes(app: App, state: State) -> Attributes:
    """Return each class that has stored objects, with the attributes that any of those has."""
    stored: Attributes = defaultdict(set)
    anatomy, own = Anatomy(app.shapes), {*app.shapes.names.classes.values()}
    for each in _stored_objects(app, state):
        if type(each) in own:
            stored[type(each).__qualname__].update(dict(anatomy.attributes(each)))
    return stored


def _stored_objects(app: App, state: State) -> Iterator[object]:
    for id, actor in app.actor_types.items():
        if id not in state.actors or not actor.graph_codec.may_hold_undeclared:
            continue
        for key, instance in state.actors[id].items():
            if (id, key) not in state.quarantined:
                yield from actor.graph_codec.entries_of(instance)


def _held_attributes(app: App, state: State, cls: type, names: set[str]) -> set[str]:
    """Return which of these attributes a stored object of this class has. Clients wait meanwhile, so
    the search ends as soon as it has found them all."""
    held, anatomy = set[str](), Anatomy(app.shapes)
    for each in _stored_objects(app, state):
        if type(each) is cls:
            held |= names.intersection(dict(anatomy.attributes(each)))
            if held == names:
                break
    return held


def merged(first: Attributes, second: Attributes) -> Attributes:
    """Return the attributes that either has."""
    return {name: first.get(name, set()) | second.get(name, set()) for name in first | second}


def added(before: Attributes, after: Attributes) -> Attributes:
    """Return the attributes that only `after` has."""
    found = {name: names - before.get(name, set()) for name, names in after.items()}
    return {name: names for name, names in found.items() if names}


def lacking_attributes(new: Attributes, stored: Attributes) -> list[str]:
    """Return a sentence for each attribute that only the new constructors set, and no stored object
    of its class has."""
    return [
        f"the constructor of {owner} now sets {name}, which the stored objects lack: give it a default "
        f"in the body of the class, or set it with @upcast(from_version=..., of={owner}) in the actor"
        for owner, names in sorted(added(stored, new).items())
        if owner in stored
        for name in sorted(names)
    ]


def unconverted_attributes(builds: BuildPair, state: State, has_migrations: bool) -> list[str]:
    """Return the `lacking_attributes` that the default factories show, for screening. This converts
    no actor, so it finds nothing if the release has code that may supply the attributes."""
    old, new = builds.old, builds.new
    shared = old.actor_types.keys() & new.actor_types.keys()
    has_upcasters = any(old.actor_types[id].version != new.actor_types[id].version for id in shared)
    has_renames = new.shapes.names.renames not in (old.shapes.names.renames, Renames())
    if builds.is_older or has_migrations or has_upcasters or has_renames or not holds_objects(old):
        return []
    watch = new.watch_modules(builds.rules)
    # Narrow down in steps, the cheapest test first: the attributes that the new factories set
    # and the classes do not name, less those that the old factories set too, less those that a
    # stored object has.
    suspects = added(_named_attributes(new), built_by_factories(new, watch))
    if suspects:
        with builds.way_back.in_active_build():
            watch = old.watch_modules(rules_of(state.build))
            suspects = added(built_by_factories(old, watch), suspects)
    return lacking_attributes(suspects, stored_attributes(old, state)) if suspects else []


def abandoned_attributes(builds: BuildPair, state: State) -> list[str]:
    """Return a sentence for each stored attribute that the new code neither sets nor discards. The new
    build must be loaded."""
    old, new = builds.old, builds.new
    if builds.is_older or not (holds_objects(old) and builds.rules.unnamed_attributes_kept):
        return []
    # `names` is a build's registry of its classes and renames. `heir_of` finds the new class that
    # reads an old class's objects.
    former_names, names = old.shapes.names, new.shapes.names
    watch = new.watch_modules(builds.rules)
    by_factories = cache(partial(built_by_factories, new, watch))
    sentences: list[str] = []
    for name, old_class in sorted(former_names.classes.items()):
        # A class is entered in `shapes.undeclared` when its first object is stored.
        if old_class not in old.shapes.undeclared:
            continue
        new_class = names.heir_of(name, former_names)
        if not isinstance(new_class, type) or new_class in new.shapes.classes:
            continue
        renamed_to = names.renames.attribute_names(
            new_class, old_class, former_names.renames, is_older=False
        )
        # Begin with the attributes that the class no longer names. Clear those that a trial or a
        # factory still sets, and report the rest if a stored object holds them.
        suspects = unnamed_attributes(new_class, old_class, renamed_to, names.renames)
        suspects -= names.renames.handed_back(new_class, old_class, former_names.renames)
        if suspects:
            suspects -= _built_in_trials(new_class, suspects, watch)
            suspects -= by_factories().get(new_class.__qualname__, set())
        if suspects:
            renamed_from = {new_name: old_name for old_name, new_name in renamed_to.items()}
            stored_names = {renamed_from.get(attribute, attribute) for attribute in suspects}
            held = _held_attributes(old, state, old_class, stored_names)
            sentences += (
                _abandoned(new_class.__name__, renamed_to.get(attribute, attribute))
                for attribute in sorted(held)
            )
    return sentences


def _abandoned(owner: str, name: str) -> str:
    return (
        f"{owner}.{name} is gone, but stored objects have it: to drop its values, write "
        f'App(..., removed=["{owner}.{name}"]); if it was renamed, write '
        f'App(..., renamed={{"{owner}.{name}": "its_new_name"}}); if the code still sets it, annotate '
        "it in the body of the class"
    )


def _built_in_trials(cls: Any, suspects: Iterable[str], watch: ModuleWatch | None) -> set[str]:
    """Return the attributes that a constructor sets, before it returns or fails on made-up arguments.
    It gets no stored values, since it might change them."""
    built = set[str]()
    for value in TRIAL_ARGUMENTS:
        with suppress(Exception):
            # Allocate the object first, so that it can be examined even if `__init__` raises.
            base = cast(Any, dict if dict in cls.__mro__ else object)
            instance: Any = base.__new__(cls)
            constructor = _with_arguments(instance.__init__, value, suspects)
            with suppress(Exception):
                if watch is None:
                    constructor()
                else:
                    watch.run(constructor)
            built.update(cast(dict[str, object], vars(instance)))
    return built


def _with_arguments(
    function: Callable[..., object], value: object, keywords: Iterable[str]
) -> Callable[[], object]:
    """Bind a value to each required parameter, and to these keywords if the function takes any."""
    arguments: list[object] = []
    named: dict[str, object] = {}
    for name, parameter in inspect.signature(function).parameters.items():
        if parameter.kind is parameter.VAR_KEYWORD:
            named |= dict.fromkeys(keywords, value)
        elif parameter.default is not parameter.empty or parameter.kind is parameter.VAR_POSITIONAL:
            continue
        elif parameter.kind is parameter.KEYWORD_ONLY:
            named[name] = value
        else:
            arguments.append(value)
    return partial(function, *arguments, **named)


def _named_attributes(app: App) -> Attributes:
    """Return the attributes that the judge checks itself."""
    classes = app.shapes.names.classes.values()
    return {cls.__qualname__: {*kinds.attributes_named_by(cls)} for cls in classes}


def factory_differences(builds: BuildPair, state: State) -> Iterator[str]:
    """Yield a warning for each value with which a new actor would start, and a stored one did not.
    The new build must be loaded."""
    for id in sorted(builds.old.actor_types.keys() & builds.new.actor_types.keys()):
        old, new = builds.old.actor_types[id], builds.new.actor_types[id]
        if not (state.actors.get(id) and old.graph_codec.is_always and new.graph_codec.is_always):
            continue
        found: list[str] = []
        with suppress(Exception):  # The judge reports a class that cannot be converted.
            found = [*_differences_of(builds, state, old, new)]
        yield from found[:DIFFERENCES_SHOWN_MAX]


def _differences_of(
    builds: BuildPair, state: State, old: ActorType, new: ActorType
) -> Iterator[str]:
    """Compare a new actor of the old build, once converted, with a new actor of the new build."""
    shapes = builds.new.shapes
    with builds.way_back.in_active_build():
        watch = builds.old.watch_modules(rules_of(state.build))
        old_actors = [_new_actor(old, watch), _new_actor(old, watch)]
    with builds.converting():
        first, second = (new.graph_codec.take_over(each, old.graph_codec)[0] for each in old_actors)
        watch = builds.new.watch_modules(builds.rules)
        new_actor, _ = new.graph_codec.take_over(_new_actor(new, watch), new.graph_codec)
    # Whatever differs between two actors of the same build comes from the clock or from randomness,
    # and is no change.
    varying = differences(first, second, shapes)
    declared = {cls.__name__: cls for cls in shapes.classes}
    for (owner, name), (before, after) in differences(first, new_actor, shapes).items():
        is_declared = owner in declared and not shapes.holds_undeclared(declared[owner], name)
        if not (is_declared or (owner, name) in varying or NOTHING in (before, after)):
            yield (
                f"In a new {new.name}, {owner}.{name} now starts as {after} instead of {before}. Stored "
                "objects are not built again, so they need a migration to get this change."
            )
