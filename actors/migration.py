"""Migrations: functions that change the state once, in the entry that activates their build.

A migration is an internal command without a key, so its name gets an id from the log when its build
becomes active, and keeps it forever (protocol/assigned_ids.py). That is the record of its having run.
machine/machine.py runs them.
"""

from collections.abc import Callable
from typing import Any, TypeVar, cast

import attrs

from . import _native
from .errors import DefinitionError
from .plain.methods import command

F = TypeVar("F", bound=Callable[..., None])


def migration(function: F, /) -> F:
    """Mark a function that runs once, as a transaction, when an upgrade activates its build.

        class User(Actor[str]):
            name: str = ""
            initial: str = ""

        @migration
        def fill_in_initials() -> None:
            for user in User.all():
                user.initial = user.name[:1]

    No command or query sees the new build before it has run. If it raises, the old build stays
    active. The log knows it by its name, and a new cluster does not run it. It gets the context if
    it has a parameter of type `Context`.
    """
    method: Any = command(internal=True)(function)
    if type(method) is not _native.Method or attrs.fields(method.message):
        raise DefinitionError(
            f"{function.__qualname__}: a @migration is a function outside of any class, whose only "
            "parameter may be a Context"
        )
    method.message.__migration__ = True
    return cast(F, method)
