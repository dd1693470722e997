"""The example apps. They are written as any app is, and are no part of the framework.

box_office/  a ticket sale as a whole product: holds, a payment effect, logins and a live page
ledger.py    accounts and transfers: message classes, and two ways to divide state into actors
tickets.py   seat holds that expire: timers
cards/       a card game with a page: plain actors, logins, private data and presence
game/        a multiplayer arena with a page: a tick, and many browsers on one actor
exchange/    an order book: events, and large state in Tables
fx/          a currency venue: FIX sessions, indexes and invariants

Their modules are named without this folder: `leftfold run leftfold.actors.ledger:app`. Those names
are in stored builds, in the hashes of messages and in error replies, so they cannot change.
actors/__init__.py therefore puts this folder first in its search path. Type checkers do not see
that, so the wheel has stubs under those names (shm/build_extensions.py).

A path with the folder, such as `leftfold.actors.examples.ledger`, gives the same module. leftfold's
own code uses such paths, since a clone has no stubs.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

_FORMER_EXAMPLES = ("cache",)
"""Earlier releases had these in this folder, so their aliases must keep working."""


class _Aliases:
    """A finder and a loader that keep Python from running an example under a second name."""

    def find_spec(self, name: str, path: object, target: object = None, /) -> ModuleSpec | None:
        """An alias, if the name is within one of the apps."""
        above, _, within = name.partition(f"{__name__}.")
        app = within.partition(".")[0]
        if not above and (app in _FORMER_EXAMPLES or PathFinder.find_spec(app, __path__)):
            return ModuleSpec(name, self)  # pyright: ignore[reportArgumentType]
        return None

    def create_module(self, spec: ModuleSpec) -> None:
        """Use the default module creation."""

    def exec_module(self, module: ModuleType) -> None:
        """Put the real module in the place of the empty one."""
        sys.modules[module.__name__] = import_module(module.__name__.replace(".examples.", ".", 1))


sys.meta_path.insert(0, _Aliases())  # pyright: ignore[reportArgumentType]
