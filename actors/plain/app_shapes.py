"""Creates the *shapes* of an App's state: its declared types, in the form in which transactions
check them. They reflect the app's modules as they are when the App is created."""

from collections.abc import Callable
from functools import cache, partial

from ..checks.notices.refusals import refuse
from ..codec import set_order
from ..codec.records import HOOKS, holds_undeclared
from ..declared.shapes import Shapes
from ..protocol.rules import Definitions
from ..undeclared.naming.names import Names
from .mentions import is_library, packages_of


def names_of(actors: list[type]) -> Names:
    """Return what these actors' modules define, along with the app's own modules that they lead
    to."""
    packages = packages_of(actors)
    return Names(actors, lambda thing: not is_library(thing, packages))


def lazy_shapes(actors: list[type], names: Names) -> Callable[[], Shapes]:
    """Return a function that creates the shapes when it is first called. A client never needs
    them."""
    for cls in filter(holds_undeclared, actors):
        _ = names.inner_functions  # Read the sources now, since the files may change later.
        if any(hasattr(cls, hook) for hook in HOOKS):
            refuse(
                f"{cls.__qualname__}: an actor's hook runs again after each command, which it cannot "
                "do for undeclared values; use a default_factory, or a command with creates=True"
            )
    return cache(partial(_shapes, actors, names, Definitions.rules.graphs_kept))


def _shapes(actors: list[type], names: Names, admits_subclasses: bool) -> Shapes:
    shapes = Shapes(actors, names, admits_subclasses=admits_subclasses)
    if shapes.has_undeclared_locations:
        # A release reads serialized graphs before it runs a handler, and would copy an unmarked
        # constant.
        for _, constant in names.constants.values():
            shapes.undeclared.keep_constant(constant)
        shapes.undeclared.keep_functions()
    if shapes.has_undeclared_sets:
        set_order.install()
    return shapes
