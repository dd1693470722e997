"""Warns about overrides that lose something unnoticed. Correcting them would change how old logs replay."""

from ...notices.app_warnings import warn
from ...plain.methods import function_of
from ...schema.routes import Route


def warn_about_overrides(route: Route) -> None:
    """Compare a method with the methods of that name in its actor's bases."""
    cls, method = route.actor.cls, route.method
    name = method.name.rpartition(".")[2]
    functions = {base: function_of(vars(base)[name]) for base in cls.__mro__ if name in vars(base)}
    if len(functions) < 2:
        return
    marks = [getattr(function, "__leftfold__", None) for function in functions.values()]
    is_ordinary_command = method.kind == "handler" and not method.creates
    if is_ordinary_command and any(mark and mark.creates for mark in marks):
        problem = f"{method.name} lacks the creates=True of the method that it overrides"
        remedy = "Repeat the option, or callers can run it on an existing actor"
        warn("W308", problem, remedy, at=method.function)
    # Each class has a copy of the methods that it inherits, which can hide a later base's override.
    nearest = next(iter(functions))
    overrider = next(base for base in functions if not _only_inherits(base, functions))
    has_several_bases = any(len(base.__bases__) > 1 for base in functions)
    if has_several_bases and functions[overrider] is not functions[nearest]:
        problem = (
            f"{method.name} does not run {overrider.__name__}.{name}: an earlier base hides it"
        )
        remedy = f"List {overrider.__name__} first"
        warn("W309", problem, remedy, at=cls, about=problem)


def _only_inherits(cls: type, functions: dict[type, object]) -> bool:
    return any(functions[base] is functions[cls] for base in functions.keys() & cls.__mro__[1:])
