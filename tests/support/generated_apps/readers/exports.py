"""Each sink of `leftfold export`."""

from pathlib import Path
from uuid import uuid4

from ..findings import expect
from ..formats import JSONB, MESSAGES, parse_json
from .registry import expected_events, reader


def _export(world, url):
    """Return the name of the new stream. Other cases use the same server."""
    stream = f"events_{uuid4().hex}"
    world.ask_cluster("export", world.app_name, "--to", url, "--stream", stream, "--once")
    return stream


def _check(world, texts, format=MESSAGES, audience="to"):
    events, rows = expected_events(world), [*map(parse_json, texts)]
    expect(
        "events",
        [(row["actor"], row["message"]) for row in rows],
        [(event.actor.name, event.type.name) for event in events],
    )
    for event, row in zip(events, rows, strict=True):
        with world.checking():
            event.actor.key.check(event.key, row["key"], format.for_names())
            event.type.check(event.message, row["fields"], format)
            expect("audience", row.get(audience), event.audience)


@reader("export to a file", "export", replicas=1)
def _file(world):
    world.ask_cluster("export", world.app_name, "--to", "events.jsonl", "--once")
    _check(world, Path("events.jsonl").read_bytes().splitlines())


def _broker(world, name):
    server = world.servers[name]
    _check(world, server.payloads(_export(world, server.url)))


reader("export to NATS", "export", replicas=0.3, server="nats")(lambda w: _broker(w, "nats"))
reader("export to Redis", "export", replicas=0.3, server="redis")(lambda w: _broker(w, "redis"))


@reader("export to PostgreSQL", "export", replicas=0.4, server="postgresql")
def _postgresql(world):
    server = world.servers["postgresql"]
    table = _export(world, server.url)
    statement = f"SELECT to_jsonb(t)::text FROM {table} t ORDER BY log_index, ordinal, number"
    _check(world, [text for (text,) in server.call(statement)], JSONB, "audience")
