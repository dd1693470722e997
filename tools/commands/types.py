"""`leftfold types`: TypeScript types for what browsers may send to an app and receive from it.

They give editors completion and error checking, even in plain JavaScript. The types follow the
schema that the web server sends to the script (runtime/web/messages/web_schema.py).

The file has, in this order: the declarations that all apps share, an interface for each message,
for each actor and for each rejection, the union `PendingCall`, the classes that fields refer to,
and the interface `Leftfold`, through which a page reaches the actors.

Nearly every step distinguishes what a page sends (`sent`) from what it receives.

In the schema, a message with a "kind" is a command or a query, which pages send. A "boxed" message
only wraps a plain reply, and gets no interface. The "keyless" actor stands for the app's functions,
whose members go directly into `Leftfold`. A class may be declared twice, as `X` and `XToSend`,
since a page may send more forms of a value than it receives.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any, cast

from attrs import define, field
from cyclopts import Parameter

from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.web import script
from ...runtime.web.messages.web_schema import web_schema
from ...runtime.web.script.npm_package import write_package

PLAIN = {"None": "null", "bool": "boolean", "float": "number", "bytes": "Uint8Array"}
"""The TypeScript types of Python's scalars. Every other scalar type except int is a string."""

COMMON = script.FOLDER / "leftfold.d.ts"
"""The types before APP_PART are the same for every app."""
APP_PART = "// The app\n"
SIGNATURE = "by `leftfold types`."
"""Ends the file's first line, by which `leftfold dev` finds the files to regenerate."""
BIGINT_LINE = "type Bigint = {};\n"
_OWN_NAMES = """
Leftfold LeftfoldError State LiveOptions EventOptions ConnectOptions Connection Bigint Rejection
Presence PresenceOptions AskOptions OptimisticUpdate PaginateOptions Pagination PendingCall Omit Extract
CursorOf PresenceArguments RequiredFields PendingFields NonNullable Readonly Exclude
Array Date Error Map Promise Record Set Uint8Array
"""
_KEYWORDS = """
any bigint boolean never null number object string symbol undefined unknown void
abstract asserts case catch const debugger default delete do enum export extends false function
implements infer instanceof interface intrinsic keyof let new package private protected public
readonly static super switch this throw true typeof unique var
"""
RESERVED = frozenset((_OWN_NAMES + _KEYWORDS).split())
"""Names that an app's class may have, but that the file uses or TypeScript forbids for a type."""


def types(
    app: str,
    /,
    *,
    output: Annotated[Path | None, Parameter(name=["--output", "-o"])] = None,
    bigint: bool = False,
    package: Path | None = None,
) -> None:
    """Generate TypeScript types for an app's messages.

    Parameters
    ----------
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
    output
        The file to write, such as app.d.ts. Default: stdout.
    bigint
        For pages that use connect({ bigint: true }): integers are BigInt.
    package
        Also write the JavaScript client to this .tgz file, as a package for `npm install`.
    """
    if package is not None:
        write_package(package)
    text = Declarations(web_schema(load_app(app)), bigint).text()
    if output is None:
        sys.stdout.write(text)
        return
    try:
        output.write_text(text, encoding="utf-8", newline="\n")
    except OSError as error:
        raise OperatorError(f"{output} cannot be written: {error.strerror}.") from None


@define(eq=False)
class Declarations:
    """Generates the file. Fields with defaults are optional only in what a page sends."""

    schema: dict[str, Any]
    bigint: bool
    _names: dict[tuple[str, str], str] = field(factory=dict[tuple[str, str], str], init=False)
    """The TypeScript name of each declaration, by its kind and its id or name in the schema."""
    _undeclared: list[tuple[str, bool]] = field(factory=list[tuple[str, bool]], init=False)
    """Classes that are referenced but not yet declared, and whether pages send them."""

    def text(self) -> str:
        """The whole file."""
        app = json.dumps(self.schema["app"])
        parts = [f"// What browsers may send to App {app} and see of it, {SIGNATURE}\n"]
        _, _, after_first_paragraph = COMMON.read_text("utf-8").partition("\n\n")
        shared, _, _ = after_first_paragraph.partition(APP_PART)
        parts.append(shared.rstrip() + "\n")
        parts += self._message_interfaces()
        actors: list[str] = []  # The members of the interface `Leftfold`.
        for name, actor in self.schema["actors"].items():
            key = self._type(actor["key"], sent=True)
            type_name = self._name(("actor", name), name)
            events = [*self._events(name, actor["key"])]
            if actor.get("keyless"):
                actors += (*self._calls(name), *events)
                continue
            parts.append(_block(type_name, [*self._calls(name), *events]))
            actor_by_key = f"{{ (key: {key}): {type_name}; {' '.join(events)} }}"
            # The script offers an actor as a property only if its name begins with A to Z. Pages
            # reach any other one through `actor(name)`.
            is_property = re.match("[A-Z]", name)
            member = name if is_property else f"actor(name: {json.dumps(name)})"
            actors.append(f"{member}: {actor_by_key};")
        rejections: list[str] = []
        for name, fields in self.schema.get("rejections", {}).items():
            parts.append(self._interface(("rejection", name), name, fields, sent=False))
            rejections.append(
                f"{{ name: {json.dumps(name)}; fields: {self._names['rejection', name]} }}"
            )
        parts.append(f"export type Rejection = {' | '.join(rejections) or 'never'};\n")
        parts.append(self._pending_calls())
        parts += self._class_interfaces()
        parts.append(BIGINT_LINE.format(str(self.bigint).lower()))
        parts.append(_block("Leftfold extends Connection", actors))
        return "\n".join(parts)

    def _message_interfaces(self) -> Iterator[str]:
        """Yield an interface for each message that is not boxed."""
        for id, message in self.schema["messages"].items():
            if message.get("boxed"):
                continue
            name = message["name"]
            sent = "kind" in message
            if sent and not name[0].isupper():
                # A method's name, such as `delete`, may be no valid name for a type. So the method
                # `add_item` of `Cart` gets the interface `CartAddItem`.
                name = message["actor"] + name.title().replace("_", "")
            yield self._interface(("message", id), name, message["fields"], sent)

    def _class_interfaces(self) -> Iterator[str]:
        """Yield an interface for each class that the declarations so far refer to."""
        done: set[tuple[str, bool]] = set()
        # Declaring a class may add the classes of its own fields to the list.
        while self._undeclared:
            pending = self._undeclared.pop()
            if pending not in done:
                done.add(pending)
                name, sent = pending
                kind = "sent" if sent else "class"
                yield self._interface((kind, name), name, self.schema["classes"][name], sent)

    def _pending_calls(self) -> str:
        """Declare `PendingCall`, the union of all commands. Each command's type lists the other
        commands' fields as optional, so that a page can read any field without first checking which
        command it has."""
        calls: list[str] = []
        field_names: set[str] = set()
        for id, message in self.schema["messages"].items():
            if message.get("kind") != "command":
                continue
            actor, name = json.dumps(message["actor"]), json.dumps(message["name"])
            key = self._type(self.schema["actors"][message["actor"]]["key"], sent=True)
            fields = f"PendingFields<{self._names['message', id]}>"
            calls.append(f"\n  | {{ actor: {actor}; key: {key}; name: {name}; fields: {fields} }}")
            field_names.update(json.dumps(field_name) for field_name, _, _ in message["fields"])
        others = f"Exclude<{' | '.join(sorted(field_names)) or 'never'}, keyof Own>"
        return (
            f"type PendingFields<Own> = Own & {{ [Name in {others}]?: undefined }};\n\n"
            f"/** A call of `ask`. */\nexport type PendingCall ={''.join(calls) or ' never'};\n"
        )

    def _name(self, declaration: tuple[str, str], preferred: str) -> str:
        """Return the TypeScript name of a declaration, which is a key of `_names`. The first call
        chooses the name: `preferred`, with underscores added until it is unique."""
        unique = self._names.get(declaration)
        if unique is None:
            unique = re.sub(r"\W", "_", preferred)
            taken = {*RESERVED, *self._names.values()}
            while unique in taken:
                unique += "_"
            self._names[declaration] = unique
        return unique

    def _interface(
        self, declaration: tuple[str, str], name: str, fields: list[Any], sent: bool
    ) -> str:
        """Declare an interface. Each of `fields` is a name, a type, and whether the field has a
        default."""
        lines = [
            f"{field_name}{'?' if sent and optional else ''}: {self._type(type_, sent=sent)};"
            for field_name, type_, optional in fields
        ]
        return _block(self._name(declaration, name), lines)

    def _reply(self, id: int) -> str:
        """Return the TypeScript type of the reply with this message id."""
        message = self.schema["messages"].get(str(id))
        if message is None:
            return "null"
        if message.get("boxed"):
            value_type = message["fields"][0][1]  # The type of the box's only field.
            return self._type(value_type, sent=False)
        return self._name(("message", str(id)), message["name"])

    def _calls(self, actor: str) -> Iterator[str]:
        """Yield the members of an actor's interface through which pages call it.

        Each command and each query adds an overload to the script's methods, such as `ask`. Members
        whose names begin with ~ only carry types, for other declarations to read.
        """
        commands: list[str] = []
        queries: list[str] = []
        for id, message in self.schema["messages"].items():
            if message.get("actor") != actor:
                continue
            reply = " | ".join(map(self._reply, message["replies"]))
            name, fields_type = json.dumps(message["name"]), self._names["message", id]
            # A page may leave out the argument `fields` if every field has a default.
            optional_mark = "?" if all(optional for _, _, optional in message["fields"]) else ""
            if message["kind"] == "command":
                yield f"ask(command: {name}, fields{optional_mark}: {fields_type}, options?: AskOptions): Promise<{reply}>;"
                yield f"onLeave(command: {name}, fields{optional_mark}: {fields_type}): Promise<() => Promise<void>>;"
                commands.append(f"{name}: {fields_type}")
            else:
                yield f"query(query: {name}, fields{optional_mark}: {fields_type}): Promise<{reply}>;"
                draw = f"(answer: {reply} | null, at: string) => void"
                yield f"live(query: {name}, fields: {fields_type}, draw: {draw}, options?: LiveOptions): () => void;"
                has_limit = any(field_name == "limit" for field_name, _, _ in message["fields"])
                if reply.startswith("Array<") and has_limit:
                    draw = f"(items: {reply} | null, page: Pagination) => void"
                    yield f'paginate(query: {name}, fields: Omit<{fields_type}, "limit">, draw: {draw}, options?: PaginateOptions<Extract<{reply}, unknown[]>[number], {fields_type}>): () => void;'
                queries.append(f"{name}: {{ fields: {fields_type}; answer: {reply} }}")
        commands_type = f"{{ {'; '.join(commands)} }}"
        yield f"presence: Presence<{commands_type}>;"
        yield f'readonly "~commands"?: {commands_type};'
        yield f'readonly "~queries"?: {{ {"; ".join(queries)} }};'  # For the hooks of react.d.ts.

    def _events(self, actor: str, key: str) -> Iterator[str]:
        """Yield the members of an actor's interface through which pages receive its events."""
        events: list[str] = []
        for id, message in self.schema["messages"].items():
            if actor in message.get("emitted", ()):
                name = json.dumps(message["name"])
                take = f"(event: {self._names['message', id]}, at: string, key: {self._type(key, sent=False)}) => void"
                yield f"on(event: {name}, take: {take}, options?: EventOptions): () => void;"
                event_and_key = (
                    f"event: {self._names['message', id]}; key: {self._type(key, sent=False)}"
                )
                events.append(f"{name}: {{ {event_and_key} }}")
        yield f'readonly "~events"?: {{ {"; ".join(events)} }};'

    def _alternatives(self, union: list[Any], *, sent: bool) -> Iterator[str]:
        """Yield the TypeScript type of each member of a union. If several of them are classes,
        `$type` tells those apart."""
        classes: list[Any] = [member for member in union if member[0] == "class"]
        for member in union:
            text = self._type(member, sent=sent)
            if len(classes) > 1 and member in classes:
                text = f"({text} & {{ $type: {json.dumps(member[1].partition('~')[0])} }})"
            yield text

    def _type(self, type_: Any, *, sent: bool) -> str:
        """Translate a type of the schema, which is a name or a list of a kind and its parameters.
        `sent` says that pages send the value, for which more forms are accepted."""
        kind, *parameters = cast(list[Any], type_) if isinstance(type_, list) else [type_]
        match kind:
            case "int" if self.bigint:
                return "number | bigint" if sent else "bigint"
            case "int":
                return "number"
            case "any":
                return "unknown"
            case "list" | "sequence":
                return f"Array<{self._type(parameters[0], sent=sent)}>"
            case "set" | "frozenset":
                member = self._type(parameters[0], sent=sent)
                return f"Set<{member}> | Array<{member}>" if sent else f"Set<{member}>"
            case "datetime" if sent:
                return "string | Date"
            case "tuple":
                return f"[{', '.join(self._type(item, sent=sent) for item in parameters)}]"
            case "dict":
                key, value = (self._type(item, sent=sent) for item in parameters)
                record = (
                    f" | Record<string, {value}>"
                    if sent and parameters[0] in ("str", "any")
                    else ""
                )
                return f"Map<{key}, {value}>{record}"
            case "union":
                return " | ".join(self._alternatives(parameters, sent=sent))
            case "literal":
                return " | ".join(map(_constant, parameters))
            case "enum" if parameters[0] in self.schema.get("flags", ()):
                members = self.schema["enums"][parameters[0]].values()
                is_large = any(isinstance(member, dict) for member in members)
                return "number | bigint" if is_large else "number"
            case "enum":
                return " | ".join(map(_constant, self.schema["enums"][parameters[0]].values()))
            case "class":
                self._undeclared.append((parameters[0], sent))
                type_name = f"{parameters[0]}ToSend" if sent else parameters[0]
                return self._name(("sent" if sent else "class", parameters[0]), type_name)
            case _:
                return PLAIN.get(kind, "string")


def _constant(value: Any) -> str:
    """Write a value as a literal type. The schema has a large integer as {"bigint": ...}."""
    return f"{value['bigint']}n" if isinstance(value, dict) else json.dumps(value)


def _block(name: str, lines: list[str]) -> str:
    inner = "".join(f"  {line}\n" for line in lines)
    return (
        f"export interface {name} {{\n{inner}}}\n" if lines else f"export interface {name} {{}}\n"
    )
