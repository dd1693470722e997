"""Runs the source of an app on bare Python objects, as the floor of what its logic can cost.

There are no messages, checks, undo log or indexes. Events go to a list, and `find` is a scan.
"""

import builtins
import sys
from collections import deque
from copy import deepcopy
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any, ClassVar, Generic, Self, TypeVar

K = TypeVar("K")


class Actor(Generic[K]):
    """A minimal replacement for `leftfold.Actor`."""

    context = SimpleNamespace(now=datetime.now(UTC), emit=deque[object](maxlen=1).append)
    instances: ClassVar[dict[Any, Any]]

    def __init_subclass__(cls) -> None:
        cls.instances = {}

    def __init__(self, key: K) -> None:
        self.key = key
        for name in type(self).__annotations__:
            setattr(self, name, deepcopy(getattr(self, name)))

    @classmethod
    def at(cls, key: K) -> Self:
        """Return the object with this key, which is created on first use."""
        return cls.instances.get(key) or cls.instances.setdefault(key, cls(key))

    @classmethod
    def find(cls, **condition: object) -> list[Self]:
        """Return the objects that have this value in one field."""
        ((name, value),) = condition.items()
        return [one for one in cls.instances.values() if getattr(one, name) == value]


def _unchanged(value: object = None, **options: object) -> object:
    """Return the value. Given options, as in `@command(allow=...)`, return a no-op decorator."""
    return _unchanged if options else value


STAND_INS = SimpleNamespace(
    Actor=Actor, App=dict, Rejected=Exception, command=_unchanged, event=dataclass, index=_unchanged
)


def on_bare_objects(source: Path, stand_ins: object = STAND_INS) -> ModuleType:
    """Run this file as a new module, which gets stand-ins for what it imports from leftfold."""

    def import_module(name: str, *arguments: Any) -> object:
        return stand_ins if name == "leftfold" else __import__(name, *arguments)

    module = ModuleType(f"bare_{source.stem}")
    sys.modules[module.__name__] = module  # `dataclass` looks it up.
    vars(module)["__builtins__"] = vars(builtins) | {"__import__": import_module}
    exec(compile(source.read_bytes(), source, "exec"), vars(module))  # noqa: S102 (our own apps)
    return module
