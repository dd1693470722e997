"""The leader's overview of effects, holds and sources, as `status` shows it.

*Effects* are work that handlers have asked outside workers to do. A *hold* keeps events until an
exporter has read them, and is *dropped* if it exceeds its limits. A *source* is a stream from which
an importer sends commands.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

from ...actors.protocol.error_texts import explained_dead_letter
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.system_requests import Overview
from ...runtime.replica.config import MIB
lazy from ...runtime.streams.records import position_text


def overview_fields(overview: Overview) -> dict[str, Any]:
    """Convert the overview to plain values, for `status --json`."""
    holds = {
        name: {
            "position": position_text(hold.position),
            "waiting_bytes": overview.held_bytes[name],
            "bytes_max": hold.limit_bytes,
            "age_max_s": hold.limit_s,
            "dropped": hold.dropped or None,
            "has_lost_events": hold.position < overview.floor,
        }
        for name, hold in overview.holds.items()
    }
    sources = msgspec.to_builtins(overview.sources)
    for name, source in sources.items():
        source["dead_letters_waiting"] = overview.dead_letters.get(name, 0)
    return {"effects": overview.effects, "holds": holds, "sources": sources}


def overview_lines(fields: dict[str, Any]) -> Iterator[str]:
    """Yield the result of `overview_fields` in human-readable form. Each value may be None."""
    if fields["effects"]:
        yield f"effects: {fields['effects']} pending; `leftfold effects` lists them"
    for name in fields["holds"] or ():
        hold = fields["holds"][name]
        line = f"hold {name!r}: exported up to {hold['position']}"
        if hold["dropped"]:
            lost = "events are lost" if hold["has_lost_events"] else "no event is lost yet"
            yield f"{line}; DROPPED, since {hold['dropped']}; {lost}"
        else:
            limit = f" of {hold['bytes_max'] / MIB:g}" if hold["bytes_max"] else ""
            yield f"{line}; {hold['waiting_bytes'] / MIB:.1f}{limit} MiB pending"
    for name in fields["sources"] or ():
        source = fields["sources"][name]
        line = (
            f"source {name!r}: {source['taken']} imported, up to {source['position']}; "
            f"{source['returned']} returned, {source['set_aside']} dead-lettered"
        )
        # A dead letter is a record that the importer has set aside instead of importing it.
        if source["dead_letters"]:
            letter = source["dead_letters"][-1]
            reason = one_line(explained_dead_letter(letter["reason"]))
            line += f", last {letter['position']}: {reason}"
        yield line
        if count := source["dead_letters_waiting"]:
            yield f"    {count} dead letters are pending; `leftfold dead-letters` lists and retries them"
