"""`leftfold schema`: keep an app's classes in a file, and check what a change would break.

    leftfold schema freeze bank:app     write schema.json; commit it
    leftfold schema check bank:app      in CI: fail if the app would refuse or misread what is
                                        stored
    leftfold schema show bank:app       print the messages, the actors and their fields

The file remembers the ids of removed classes, so that no other class reuses them.
actors/releases/predicting/schema_check.py decides what a change breaks; this module has the commands and I/O.

A schema is JSON, and is *frozen* once it is saved in the file. Two of its kinds of entries are
leftfold's own, and are neither counted nor shown: a "boxed" message wraps a method's plain return
value, and the "keyless" actor owns the app's functions. A *finding* (`Incompatibility`) is an error
if it `breaks` something, and otherwise a warning.
"""

import contextlib
import os
import tempfile
from pathlib import Path
from typing import Any

import msgspec
from attrs import asdict
from cyclopts import App as Commands
from cyclopts import Parameter

from ...actors import App
from ...actors.checks.warnings.declaration_warnings import declaration_warnings
from ...actors.errors import DefinitionError
from ...actors.releases.predicting.access_changes import widenings
from ...actors.releases.predicting.advice import advice_for
from ...actors.releases.predicting.declared_access import access_of, saved_access
from ...actors.releases.predicting.older_clients import client_warnings
from ...actors.releases.predicting.rollback_conditions import (
    full_schema,
    rollback_conditions,
    summary,
)
from ...actors.releases.predicting.schema_check import (
    SAVED_NAME,
    check_saved,
    findings_for,
    is_frozen,
    to_freeze,
)
from ...actors.schema.compatibility import Incompatibility, compare, decode_schema, is_named
from ...actors.schema.schema import reply_text, text_of
from ...runtime.builds.load_app import load_app
from ...runtime.builds.login_calls import login_warnings
from ...runtime.builds.source_warnings import (
    code_of,
    refuse_imports_outside,
    settings_as_defaults,
    unused_functions,
)
from ...runtime.errors import OperatorError
from ...runtime.replica.settings_file import SettingsFile
from ..terminal.plurals import counted

Schema = dict[str, Any]
DEFAULT_FILE = Path(SAVED_NAME)
SCHEMA_BYTES_MAX = 64 << 20
PLAIN_KINDS = {"handler": "command", "query": "query", "on_timer": "timer"}
"""What `show` calls each kind of method, if the method's name is also its message's name."""


def freeze(
    app: str, /, *, file: Path = DEFAULT_FILE, accept: bool = False, json: bool = False
) -> int:
    """Write the app's schema, and who may call and receive what, to a file that you commit.

    If the app would refuse or misread data written under the file's schema, the file is left
    unchanged and the exit code is 1.

    Parameters
    ----------
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
    file
        The schema file to write.
    accept
        Write the file despite breaking changes. This is safe if no log, snapshot or client holds
        the affected data.
    json
        Print one JSON object.
    """
    loaded = load_app(app)
    old = read_schema(file) if file.exists() else None
    try:
        if old is not None:
            loaded = _numbered(loaded, old, file)
    except OperatorError:
        if not accept:
            raise
        old = None  # With --accept, an app that does not fit the file starts a new schema.
    findings = [] if old is None else _findings(old, loaded, app)
    breaks = any(item.breaks for item in findings)
    if breaks and not accept:
        _report(findings, json, compatible=False, frozen=False)
        if not json:
            print(
                f"{file} was not changed. Fix the app, or use --accept if no stored data is "
                "affected."
            )
        return 1
    new = to_freeze(old, loaded)
    if new != old:
        _write(file, new)
    _report(findings, json, compatible=not breaks, frozen=True)
    if not json:
        messages = sum("boxed" not in item for item in new["messages"].values())
        actors = sum("keyless" not in item for item in new["actors"].values())
        what = f"{counted(messages, 'message')} and {counted(actors, 'actor type')}"
        outcome = "was up to date" if new == old else "was written"
        print(f"{file} {outcome}: {what} of App {loaded.name!r}.")
    return 0


def check(app: str, /, *, file: Path = DEFAULT_FILE, json: bool = False) -> int:
    """Compare the app with the frozen schema; exit code 1 if the app would misread or drop stored data.

    It also warns of what would widen access, break older clients or logins, or prevent a rollback, of
    mistakes in declarations, and of upcasters and migrations that would be skipped or reordered. It
    has no data, so it judges the types, and tries upcasters on samples; `leftfold upgrade --check`
    judges the stored values.

    Parameters
    ----------
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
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
    old = read_schema(file)
    loaded = _numbered(loaded, old, file)
    findings = _findings(old, loaded, app)
    warnings = [*advice_for(loaded), *declaration_warnings(loaded)]
    if saved_access(old) is None and access_of(loaded).has_guards:
        warnings.append(
            f"{file} is from an earlier leftfold, and does not record who may call what. To have "
            "that compared, run `leftfold schema freeze` on the code that is in production."
        )
    findings += (_warning("app", sentence) for sentence in warnings)
    breaks = any(finding.breaks for finding in findings)
    is_current = is_frozen(old, loaded)
    schema = full_schema(loaded)
    conditions = rollback_conditions(old, schema)
    rollback_line = summary(conditions, old, schema)
    condition_fields = [asdict(condition) for condition in conditions]
    rollback = (
        {} if breaks else {"rollback": rollback_line, "rollback_conditions": condition_fields}
    )
    _report(findings, json, compatible=not breaks, frozen=is_current, **rollback)
    if not json and not breaks:
        rest = "" if is_current else f"; {file} is out of date: run `leftfold schema freeze {app}`"
        print(f"App {loaded.name!r} can read all stored data{rest}.")
        if not is_current:
            print(rollback_line)
    return 1 if breaks else 0


def show(app: str, /, *, json: bool = False) -> None:
    """Print the app's messages, actors and their fields.

    Parameters
    ----------
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
    json
        Print the schema as JSON, as `freeze` writes it.
    """
    loaded = load_app(app)
    if json:
        print(_text(to_freeze(None, loaded)), end="")
    else:
        print("\n".join(_lines(loaded)))


def _findings(old: Schema, app: App, name: str) -> list[Incompatibility]:
    """Return the errors and warnings about the change from the frozen schema `old` to this app.
    `name` is the app as module:attribute."""
    new = app.shared_schema()
    code = code_of(app.written, name)
    refuse_imports_outside(code)
    findings = findings_for(old, app)
    reported = {finding.sentence for finding in findings}
    findings += (
        finding for finding in client_warnings(old, new) if finding.sentence not in reported
    )
    warnings = [
        *settings_as_defaults(app.written, code),
        *login_warnings(old, app, SettingsFile.find()),
    ]
    findings += (_warning("app", sentence) for sentence in warnings)
    findings += (_warning("access", sentence) for sentence in widenings(old, app))
    for unused in unused_functions(app, code):
        # An unused function is normally a warning. But a new migration that is unused was probably
        # meant to move the values that this release drops, so that case is an error.
        is_new_migration = unused.kind == "migration" and unused.name not in old.get("ids", ())
        drops_field = any(
            change.kind == "actor" and change.lost_field for change in compare(old, new)
        )
        breaks = is_new_migration and drops_field
        findings.append(Incompatibility("app", 0, breaks, str(unused)))
    return findings


def _warning(kind: str, sentence: str) -> Incompatibility:
    """Make a finding that breaks nothing. Its id is 0, since it is not about one class."""
    return Incompatibility(kind, 0, False, sentence)


def _numbered(app: App, frozen: Schema, file: Path) -> App:
    """The App with the ids of the frozen schema, so that `was=` renames are followed."""
    try:
        return app.numbered(frozen.get("ids", {}))
    except DefinitionError as error:
        raise OperatorError(f"The app does not fit {file}: {error}.") from None


def _report(findings: list[Incompatibility], json: bool, **verdicts: object) -> None:
    """Print the findings, errors first. The `verdicts` are further fields for --json."""
    if json:
        fields = verdicts | {"findings": [finding.to_dict() for finding in findings]}
        print(msgspec.json.encode(fields).decode())
        return
    for finding in sorted(findings, key=lambda finding: not finding.breaks):
        print(f"{'error' if finding.breaks else 'warning'}: {finding.sentence}")


# The file


def read_schema(file: Path) -> Schema:
    """The saved schema in a file. Raises OperatorError."""
    try:
        if file.stat().st_size > SCHEMA_BYTES_MAX:
            raise ValueError(f"it has more than {SCHEMA_BYTES_MAX} bytes")
        text = file.read_bytes()
        if b"\n<<<<<<< " in b"\n" + text:
            raise OperatorError(
                f"{file} cannot be read as a schema: it has a merge conflict. Do not edit or delete "
                "it. Take the version of the branch that is released first, as with "
                f"`git checkout origin/main -- {file}`, and "
                "run `leftfold schema freeze` on the merged code."
            )
        schema = decode_schema(text)
        check_saved(schema)
        return schema
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise OperatorError(
            f"{file} cannot be read as a schema: {reason}. Name the file that `leftfold schema "
            "freeze` wrote."
        ) from None


def _write(file: Path, schema: Schema) -> None:
    """Replace the file atomically."""
    try:
        descriptor, name = tempfile.mkstemp(dir=file.parent, prefix=f".{file.name}.")
        try:
            with open(descriptor, "w", encoding="utf-8", newline="\n") as stream:
                stream.write(_text(schema))
            os.chmod(name, file.stat().st_mode if file.exists() else _mode())
            os.replace(name, file)
        except BaseException:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(name)
            raise
    except OSError as error:
        raise OperatorError(f"{file} cannot be written: {error.strerror}.") from None


def _mode() -> int:
    """The permissions that a new file gets."""
    mask = os.umask(0)  # The umask can only be read by setting it.
    os.umask(mask)
    return 0o666 & ~mask


def _text(schema: Schema) -> str:
    """Format a schema with one field per line, so that a change shows as a one-line diff."""
    encoded = msgspec.json.encode(schema, order="sorted")
    return msgspec.json.format(encoded, indent=2).decode() + "\n"


# Human-readable output


def _lines(app: App) -> list[str]:
    schema = app.schema()
    messages = schema["messages"]
    lines = [f"App {app.name!r}"]
    for actor_head, actor in _headings(schema, "actor"):
        emits = ", ".join(messages[str(event)]["name"] for event in actor["emits"])
        emitting = f", emits {emits}" if emits else ""
        lines += ["", f"{actor_head}{_version(actor)}, key {actor['key']}{emitting}"]
        lines += _fields(actor)
    for head, message in _headings(schema, "message"):
        lines += ["", f"{head}{_version(message)}{_handler_text(message, messages)}"]
        lines += _fields(message)
    for name, definition in sorted(schema["classes"].items()):
        lines += ["", f"class {name}", *_fields(definition)]
    for name, members in sorted(schema["enums"].items()):
        lines += ["", f"enum {name}", *(f"    {m} = {value!r}" for m, value in members.items())]
    return lines


def _headings(schema: Schema, kind: str) -> list[tuple[str, Schema]]:
    """Return the heading and the definition of each "actor" or "message" of the app.

    Those that the app has given an id come first, in the order of their ids. The rest are known by
    their names, and follow in alphabetical order.
    """
    numbered: list[tuple[str, Schema]] = []
    named: list[Schema] = []
    for id, definition in schema[f"{kind}s"].items():
        if "boxed" in definition or "keyless" in definition:
            continue
        if is_named(schema, kind, id):
            named.append(definition)
        else:
            numbered.append((id, definition))
    numbered.sort(key=lambda id_and_definition: int(id_and_definition[0]))
    named.sort(key=lambda definition: definition["name"])
    headings = [(f"{kind} {id} {definition['name']}", definition) for id, definition in numbered]
    headings += [(f"{kind} {definition['name']}", definition) for definition in named]
    return headings


def _version(definition: Schema) -> str:
    if not definition["version"]:
        return ""
    return f" version {definition['version']}, read from {definition['oldest']} on"


def _handler_text(message: Schema, messages: Schema) -> str:
    """Describe the method that takes this message, and its replies. Return "" if no method takes
    it."""
    handler = message.get("taken")
    if handler is None:
        return ""
    reply_names = [
        reply_text(messages[str(reply)]) if reply else "None" for reply in message["replies"]
    ]
    returns = f" -> {' | '.join(reply_names)}" if handler["kind"] != "on_timer" else ""
    internal = " from actors only" if handler["internal"] else ""
    if handler["method"] == message["name"]:
        return f"{returns}, {PLAIN_KINDS[handler['kind']]}{internal}"
    return f"{returns}, {handler['kind']} {handler['method']}{internal}"


def _fields(definition: Schema) -> list[str]:
    return [
        f"    {field['name']}: {text_of(field['type'])}{' = ...' if field['default'] else ''}"
        for field in definition["fields"]
    ]


schemas = Commands(name="schema", default_parameter=Parameter(negative=()))
for _command in (freeze, check, show):
    schemas.command(_command)
