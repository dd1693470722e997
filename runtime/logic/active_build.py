"""Describes the active build of the app to the consensus process, which never imports the app
itself."""

import sys
from typing import Any

from ...actors.app import App
from ...actors.machine.machine import Machine
from ...actors.message import message_names
from ...actors.protocol.build_record import BuildRecord
from ..protocol.build_slots import ActiveBuild


def may_archive(app: App) -> bool:
    """Return whether the app has a method that frees memory, and also emits events. The leader then
    keeps some memory free for those events."""
    frees = any(route.method.frees for route in (app.commands | app.timers).values())
    return frees and any(actor.emits for actor in app.actor_types.values())


def active_build_of(machine: Machine) -> ActiveBuild:
    """Describe the build that applies the entries, in the form that consensus needs."""
    build, state = machine.build, machine.state
    if build is None:
        return ActiveBuild()
    routes = machine.app.commands.items()
    # Look the cache's module up instead of importing it, so that other apps do not pay for the
    # import.
    cache = sys.modules.get("leftfold.actors.cache")
    cache_id = next((id for id, route in routes if cache and route.message is cache.Execute), 0)
    commands: dict[bytes, Any] = cache.COMMANDS if cache and cache_id else {}
    frees = {id: route.message for id, route in routes if route.method.frees}
    previous = BuildRecord.read(state.previous_build)
    return ActiveBuild(
        build.names,
        build.rules,
        previous is not None and bool(previous.sources),
        state.withdrawn_build,
        machine.refused_name,
        refusal=machine.refused_build,
        dropped="; ".join(machine.dropped_values),
        previous_rules=0 if previous is None else previous.rules,
        has_sources=bool(build.sources),
        frees=frees,
        frees_by_name={name: id for id, cls in frees.items() for name in message_names(cls)[:1]},
        cache_id=cache_id,
        cache_reads=" ".join(name.decode() for name, entry in commands.items() if entry.reads),
    )
