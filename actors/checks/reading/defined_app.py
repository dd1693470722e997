"""The interface through which the checks see an App. The App's module imports the checks, so they
cannot import its class."""

from typing import Protocol

from ...declared.shapes import Shapes
from ...schema.routes import ActorType, Route


class DefinedApp(Protocol):
    """An App whose classes have their ids."""

    actor_types: dict[int, ActorType]
    messages: dict[int, type]
    commands: dict[int, Route]
    queries: dict[int, Route]
    timers: dict[int, Route]
    results: dict[tuple[int, int], Route]
    web: tuple[type, ...]

    @property
    def shapes(self) -> Shapes: ...
