"""Describes classes to an exporter whose code lacks them, so that it can write their events as stored.

The classes come from earlier builds, and from the active one too: before a release, exporters
already run the next build.
"""

from collections.abc import Iterator

import msgspec
from attrs import define

from ...app import App
from ...machine_state.state import State
from ...releases.judging.stored_classes import StoredClass, StoredClasses
from ...schema.field_compatibility import Schema
from ...system_messages.system_requests import FormerClass, FormerClasses, ReadFormerClasses
from ..execution import Executor


@define(eq=False)
class EventClasses:
    """Answers `ReadFormerClasses`."""

    app: App
    state: State
    executor: Executor

    def read(self, request: ReadFormerClasses) -> FormerClasses:
        """The classes of events, and of the actors that emit them."""
        events, actors = [*self._former_events()], [*self._former_actors()]
        if request.with_active:
            next_index = self.state.index + 1  # The next entry may change the build.
            events += self._active_events(next_index)
            actors += (
                FormerClass(id, next_index, actor.cls.__name__, key_type=actor.key.__name__)
                for id, actor in self.app.actor_types.items()
            )
        return FormerClasses(events, actors)

    def _former_events(self) -> Iterator[FormerClass]:
        for event in self.state.former_events:
            schema = msgspec.json.decode(event.schema)
            if not _has_renamed_fields(schema):
                name = schema["messages"][str(event.message_id)]["name"]
                yield FormerClass(event.message_id, event.until_index, name, event.version)

    def _former_actors(self) -> Iterator[FormerClass]:
        for actor in self.state.former_keys:
            schema = msgspec.json.decode(actor.schema)
            yield FormerClass(
                actor.actor_type, actor.until_index, schema["name"], key_type=schema["stored_as"]
            )

    def _active_events(self, until_index: int) -> Iterator[FormerClass]:
        schema = self.app.shared_schema()
        classes = StoredClasses(schema)
        for id in sorted({id for actor in schema["actors"].values() for id in actor["emits"]}):
            event = StoredClass(classes, "messages", str(id))
            if not _has_renamed_fields(event.excerpt()):
                yield FormerClass(id, until_index, event.body["name"], event.body["version"])


def _has_renamed_fields(excerpt: Schema) -> bool:
    """Whether any record in this part of a schema has a renamed field. A renamed field is stored
    under its oldest name, and only its class can add the others."""
    records = *excerpt["messages"].values(), *excerpt["classes"].values()
    return any(field.get("was") for record in records for field in record["fields"])
