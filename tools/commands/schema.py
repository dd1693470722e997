"""`leftfold schema`: keep an app's classes in a file, and check what a change would break.

    leftfold schema freeze bank:app     write schema.json; commit it
    leftfold schema check bank:app      in CI: fail if the app would refuse or misread what is
                                        stored
    leftfold schema show bank:app       print the messages, the actors and their fields

The file remembers the ids of removed classes, so that no other class takes them. What a change
breaks is decided in actors/schema/compatibility.py; this file has the commands and the files.
"""

import contextlib
import os
import tempfile
from pathlib import Path
from typing import Any

import msgspec
from cyclopts import App as Commands
from cyclopts import Parameter

from ...actors import App
from ...actors.errors import DefinitionError
from ...actors.schema.compatibility import Incompatibility, compare, decode_schema, is_named, kept
from ...actors.schema.schema import reply_text, text_of
from ...runtime.errors import OperatorError
from ...runtime.logic.load_app import load_app

Schema = dict[str, Any]
DEFAULT_FILE = Path("schema.json")
SCHEMA_BYTES_MAX = 64 << 20
PLAIN_KINDS = {"handler": "command", "query": "query", "on_timer": "timer"}


def freeze(
    app: str, /, *, file: Path = DEFAULT_FILE, accept: bool = False, json: bool = False
) -> int:
    """Write the app's schema to a file, to be kept with its sources.

    Exit code 1, and the file is left as it was, if the app would refuse or misread what the schema
    in the file describes.

    Parameters
    ----------
    app
        The app as module:attribute.
    file
        The schema's file.
    accept
        Write it despite breaking changes. This is safe if no log, snapshot or client holds the
        affected data.
    json
        Print one JSON object.
    """
    loaded = load_app(app)
    old = _read(file) if file.exists() else None
    try:
        loaded = loaded if old is None else _numbered(loaded, old, file)
    except OperatorError:
        if not accept:
            raise
        old = None
    found = [] if old is None else compare(old, loaded.schema())
    breaks = any(one.breaks for one in found)
    if breaks and not accept:
        _say(found, json, compatible=False, frozen=False)
        if not json:
            print(
                f"{file} was not changed. Fix the app, or use --accept if nothing that is stored holds any of this."
            )
        return 1
    new = kept(old, loaded.schema())
    if new != old:
        _write(file, new)
    _say(found, json, compatible=not breaks, frozen=True)
    if not json:
        messages = sum("boxed" not in one for one in new["messages"].values())
        actors = sum("keyless" not in one for one in new["actors"].values())
        what = f"{messages} messages and {actors} actor types"
        print(f"{file} {'was' if new == old else 'is'} up to date: {what} of App {loaded.name!r}.")
    return 0


def check(app: str, /, *, file: Path = DEFAULT_FILE, json: bool = False) -> int:
    """Compare the app with the frozen schema; exit code 1 if the app could not read what is stored.

    Parameters
    ----------
    app
        The app as module:attribute.
    file
        The file that `leftfold schema freeze` wrote.
    json
        Print one JSON object.
    """
    loaded = load_app(app)
    if not file.exists():
        raise OperatorError(
            f"There is no {file}: write it with `leftfold schema freeze {app} --file {file}`, and "
            "commit it."
        )
    old = _read(file)
    loaded = _numbered(loaded, old, file)
    found = compare(old, loaded.schema())
    breaks = any(one.breaks for one in found)
    is_frozen = kept(old, loaded.schema()) == old
    _say(found, json, compatible=not breaks, frozen=is_frozen)
    if not json and not breaks:
        rest = "" if is_frozen else f"; {file} is behind: `leftfold schema freeze {app}`"
        print(f"App {loaded.name!r} reads all that is stored{rest}.")
    return 1 if breaks else 0


def show(app: str, /, *, json: bool = False) -> None:
    """Print the app's messages, actors and their fields.

    Parameters
    ----------
    app
        The app as module:attribute.
    json
        Print the schema as JSON, as `freeze` writes it.
    """
    loaded = load_app(app)
    print(_text(loaded.schema()) if json else "\n".join(_lines(loaded)), end="" if json else "\n")


def _numbered(app: App, frozen: Schema, file: Path) -> App:
    """The App with the ids that a log of the frozen schema has, so that `was=` is followed."""
    try:
        return app.numbered(frozen.get("ids", {}))
    except DefinitionError as error:
        raise OperatorError(f"The app does not fit {file}: {error}.") from None


def _say(found: list[Incompatibility], json: bool, *, compatible: bool, frozen: bool) -> None:
    if json:
        findings = [
            {"kind": one.kind, "id": one.id, "breaks": one.breaks, "sentence": one.sentence}
            for one in found
        ]
        facts = {"compatible": compatible, "frozen": frozen, "findings": findings}
        print(msgspec.json.encode(facts).decode())
        return
    for one in sorted(found, key=lambda one: not one.breaks):
        print(f"{'error' if one.breaks else 'warning'}: {one.sentence}")


# The file


def _read(file: Path) -> Schema:
    try:
        if file.stat().st_size > SCHEMA_BYTES_MAX:
            raise ValueError(f"it has more than {SCHEMA_BYTES_MAX} bytes")
        return decode_schema(file.read_bytes())
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else error
        raise OperatorError(
            f"{file} cannot be read as a schema: {why}. Name the file that `leftfold schema freeze` "
            "wrote."
        ) from None


def _write(file: Path, schema: Schema) -> None:
    """Replace the file at once, or leave it as it is."""
    try:
        number, name = tempfile.mkstemp(dir=file.parent, prefix=f".{file.name}.")
        try:
            with open(number, "w", encoding="utf-8") as opened:
                opened.write(_text(schema))
                os.fchmod(opened.fileno(), file.stat().st_mode if file.exists() else _mode())
            os.replace(name, file)
        except BaseException:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(name)
            raise
    except OSError as error:
        raise OperatorError(f"{file} cannot be written: {error.strerror}.") from None


def _mode() -> int:
    """The permissions that a new file gets."""
    mask = os.umask(0)
    os.umask(mask)
    return 0o666 & ~mask


def _text(schema: Schema) -> str:
    """One field on a line, so that a change shows as one line."""
    encoded = msgspec.json.encode(schema, order="sorted")
    return msgspec.json.format(encoded, indent=2).decode() + "\n"


# The text to look at


def _lines(app: App) -> list[str]:
    schema = app.schema()
    messages = schema["messages"]
    lines = [f"App {app.name!r}"]
    for actor_head, actor in _heads(schema, "actor"):
        emits = ", ".join(messages[str(event)]["name"] for event in actor["emits"])
        emitting = f", emits {emits}" if emits else ""
        lines += ["", f"{actor_head}{_version(actor)}, key {actor['key']}{emitting}"]
        lines += _fields(actor)
    for head, message in _heads(schema, "message"):
        lines += ["", f"{head}{_version(message)}{_use(message, messages)}"]
        lines += _fields(message)
    for name, part in sorted(schema["classes"].items()):
        lines += ["", f"class {name}", *_fields(part)]
    for name, members in sorted(schema["enums"].items()):
        lines += ["", f"enum {name}", *(f"    {m} = {value!r}" for m, value in members.items())]
    return lines


def _heads(schema: Schema, kind: str) -> list[tuple[str, Schema]]:
    """What the app has declared of this kind, with headings: by number, and then by name."""
    found = [
        (is_named(schema, kind, id), id, one)
        for id, one in schema[f"{kind}s"].items()
        if "boxed" not in one and "keyless" not in one
    ]
    found.sort(key=lambda item: (item[0], item[2]["name"] if item[0] else int(item[1])))
    return [
        (f"{kind} {one['name']}" if named else f"{kind} {id} {one['name']}", one)
        for named, id, one in found
    ]


def _version(one: Schema) -> str:
    if not one["version"]:
        return ""
    return f" version {one['version']}, read from {one['oldest']} on"


def _use(message: Schema, messages: Schema) -> str:
    taken = message.get("taken")
    if taken is None:
        return ""
    names = [reply_text(messages[str(reply)]) if reply else "None" for reply in message["replies"]]
    answered = f" -> {' | '.join(names)}" if taken["kind"] != "on_timer" else ""
    inside = " from actors only" if taken["internal"] else ""
    if taken["method"] == message["name"]:
        return f"{answered}, {PLAIN_KINDS[taken['kind']]}{inside}"
    return f"{answered}, {taken['kind']} {taken['method']}{inside}"


def _fields(one: Schema) -> list[str]:
    return [
        f"    {field['name']}: {text_of(field['type'])}{' = ...' if field['default'] else ''}"
        for field in one["fields"]
    ]


schemas = Commands(name="schema", default_parameter=Parameter(negative=()))
for _command in (freeze, check, show):
    schemas.command(_command)
