"""The order in which an App's migrations run.

It is the order in which the App finds them (contents.py), except that a migration moves ahead of the
first one that names it in `after=`. So an app without that option keeps its order.
"""

from collections.abc import Collection, Iterable, Mapping

from ..errors import DefinitionError
from ..message import message_names
from ..schema.routes import Route


def migrations_among(routes: Iterable[Route]) -> dict[str, Route]:
    """Return the migrations among these routes by name, in the order in which they run. Raise
    DefinitionError if `after=` forms a cycle."""
    found = {route.method.name: route for route in routes if "__migration__" in vars(route.message)}
    return {name: found[name] for name in predecessors(found)}


def predecessors(migrations: Mapping[str, Route]) -> dict[str, set[str]]:
    """Map each migration to all those that it follows by `after=`, directly or not. The dict's keys
    are in the order in which the migrations run."""
    current = _current_names(migrations)
    placed: dict[str, set[str]] = {}
    for first in migrations:
        # This is a depth-first search: a migration is placed once all its predecessors are.
        path = [first]
        while path:
            # A name that is not in `current` belongs to a past migration, which needs no waiting.
            named = [current[name] for name in _after(migrations[path[-1]]) if name in current]
            unplaced = next((name for name in named if name not in placed), None)
            if unplaced is None:
                finished = path.pop()
                indirect = (placed[name] for name in named)
                placed[finished] = set(named).union(*indirect)
            elif unplaced in path:
                cycle = " after ".join([*path[path.index(unplaced) :], unplaced])
                raise DefinitionError(f"migrations cannot run {cycle}: remove one `after=`")
            else:
                path.append(unplaced)
    return placed


def check_predecessors_exist(migrations: Mapping[str, Route], past: Collection[str]) -> None:
    """Refuse a name in `after=` that is neither a migration nor a `past` one."""
    known = {*_current_names(migrations), *past}
    for name, route in migrations.items():
        for other in _after(route):
            if other not in known:
                raise DefinitionError(
                    f"the migration {name} is to run after {other}, which the App does not have: "
                    "correct the name, add that migration to `functions`, or list it in "
                    "`past_migrations` if you have deleted it"
                )


def _current_names(migrations: Mapping[str, Route]) -> dict[str, str]:
    """Map each migration's current and former names to its current name."""
    return {
        alias: name for name, route in migrations.items() for alias in message_names(route.message)
    }


def _after(route: Route) -> tuple[str, ...]:
    return vars(route.message)["__migration__"].after
