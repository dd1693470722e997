"""The console's API: its list of commands, each actor's values, and the cause of each."""

import ast
import re
from contextlib import suppress

from attrs import evolve

from ..findings import Wrong, expect, gist
from ..formats import STATE, parse_json
from ..programs import Program, wait_until
from ..web_clients import fetch, key_text
from .registry import compare_runs, reader

READY = re.compile(r"http://127\.0\.0\.1:(\d+)(/\w+/)")
CONSOLE = evolve(STATE, is_text=True, is_for_people=True)
TITLED = re.compile(r"(?:(\w+) (?:([#(]\d+\)?) )?(?=[\[{]))?(.*)", re.DOTALL)
"""An object's class, its number and the rest. Any other text has only the rest."""
MEMBER = re.compile(r"([A-Z]\w*)\.(\w+)")


class Console:
    def __init__(self, world):
        self.program = Program("console", world.directory, "--port", 0)
        link = self.program.wait_for(READY)
        self.port, self.root = int(link[1]), link[2]
        self.shows_objects = False
        """Whether the last actor had shared or undeclared objects."""

    def ask(self, route, **arguments):
        status, text = fetch(self.port, f"{self.root}api/{route}", arguments)
        answer = parse_json(text)
        if status != 200 or "error" in answer:
            raise Wrong(f"{route}: {gist(answer['error'])}", f"{arguments}: {text}")
        return answer

    def value(self, path, text, **actor):
        """The value at a path as JSON would have it, from a click on everything inside it."""
        if member := MEMBER.fullmatch(text):
            return {"$class": member[1], "$value": member[2]}
        cls, number, body = TITLED.match(text).groups()
        if body[:1] not in ("[", "{"):
            with suppress(Wrong):
                return parse_json(text)
            return ast.literal_eval(text) if text in ("True", "False", "None") else text
        if cls == "Kit":  # The app checks it, and each click replays the log.
            return {"$class": "Kit"}
        if cls and path[-1] in ("before", "after"):
            return {"$ref": number}
        rows = self.ask("actor", path=path, **actor)["rows"]
        self.shows_objects |= any("open" in row for row in rows)
        items = {
            row["label"]: self.value([*path, row["label"]], row["text"], **actor)
            for row in rows
            if row["text"] is not None
        }
        if body[0] == "[":
            return _as_diary([*items.values()])
        if cls and cls not in ("dict", "defaultdict", "Counter", "Table"):
            return {"$class": cls, **items} | ({"$id": number} if "kit" in items else {})
        if self.shows_objects and any(MEMBER.fullmatch(key) or key[:1] in '$"' for key in items):
            return [[self._key(key), item] for key, item in items.items()]
        return items

    def _key(self, label):
        if MEMBER.fullmatch(label):
            return self.value([], label)
        return parse_json(label) if label.startswith('"') else label


def _as_diary(items):
    """Give a diary's entries the marks that they have in JSON. Any other list stays as it is."""
    if not all(isinstance(item, dict) and "$id" in item for item in items):
        return items
    places = {entry["$id"]: {"$ref": f"[{at}]"} for at, entry in enumerate(items)}
    return [
        {name: item for name, item in entry.items() if name != "$id"}
        | {name: entry[name] and places[entry[name]["$ref"]] for name in ("before", "after")}
        | {name: {"$value": entry[name]} for name in ("id", "at")}
        | {"secret": {"$class": "SecretStr", "$value": entry["secret"]}}
        for entry in items
    ]


def _name(row):
    return row["text"].partition("(")[0]


@reader("console", "console", in_process=0.06, replicas=0.5)
def _console(world):
    console = Console(world)
    try:
        is_indexed = lambda: console.ask("overview").get("indexed_entry", 0) >= world.indexes[-1]
        wait_until("the log is indexed", is_indexed, console.program.text)
        last = console.ask("overview")["steps"]
        _check_steps(world, console, last)
        for name in world.model.state:
            with world.checking():
                _check_actor(world, console, last, name)
    finally:
        console.program.stop()


def _check_steps(world, console, last):
    def check(run, row):
        expect(f"status of a command by {run.via}", row["status"], run.status)
        expect(f"caller of a command by {run.via}", row["caller"] or None, run.caller)
        if run.actor is not None:
            expect("key", row["key"], key_text(run.key))

    rows = [
        row
        for row in console.ask("steps", at=last)["rows"]
        if row["kind"] != "upgrade"
        and row["status"] != "DUPLICATE"
        and float(row["position"]) >= world.first_index
    ]
    compare_runs(world, world.runs, rows[::-1], _name, check)
    for row in world.rng.sample(rows, min(len(rows), 2)):
        with world.checking():
            console.ask("explain", step=row["step"])
            if row.get("via") != "returned_post":
                _check_exported_test(world, console, row["step"])


def _check_exported_test(world, console, step):
    has_diary = any(actor.diary for actor in world.model.actors)
    test = console.ask("pytest", step=step)["source"]
    if "does not reproduce" in test and not has_diary:  # Its entries have other readings and draws.
        raise Wrong("the exported test does not reproduce its step", test)


def _check_actor(world, console, last, name):
    model = world.model
    actor = model.actors[name[0]]
    address = {"at": last, "actor": actor.name, "key": key_text(name[1])}
    type_, state = model.record(name[0], model.state[name])
    with world.checking():
        console.shows_objects = False
        shown = console.value([], "{", **address)
        type_.check(state, shown, CONSOLE.under_any() if console.shows_objects else CONSOLE)
    for number, field in enumerate(actor.fields):
        run = model.last_writes[*name, number]
        if run.version == model.version and world.is_retained(run):
            step = console.ask("change", path=[field.name], **address)["step"]
            blamed = step and _name(console.ask("summary", step=step))
            expect(f"cause of a change by {run.via}", blamed, run.type.name)
