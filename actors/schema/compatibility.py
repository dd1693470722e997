"""Finds how a change of the schema (schema.py) affects the data that was written before the change.

`compare(old, new)` names every message and actor type whose old bytes the new classes would reject
or misread (`breaks`). It also warns about data that is dropped, or replies that change, without an
error. Old bytes come from logs, snapshots, stored replies, retained events and old clients.

Within one version, field_compatibility.py compares the fields. A removed field counts as renamed,
and is refused, if a new field has its type; otherwise it is only a warning. Upcasters bridge two
versions. They are code, so only their existence can be checked.

A snapshot's header holds the schema that it was written with, so a class that would misread it is
reported before any actor is decoded.

An *upcaster* converts the data of one version of a class to the next. A schema has one *entry* for
each actor type and message, by id. These keys of an entry matter here:

- `taken` describes the method that handles the message. Events and replies lack it.
- `oldest` is the oldest version that the class's upcasters can read.
- `boxed` marks a generated message that only wraps the plain reply of a method.
- `keyless` marks the actor that stands for the app's functions.

`compare` gets the `Fault`s of each old entry from `_actor` or `_message`, and words each fault as
an `Incompatibility`. A fault's second argument is `breaks`, so False makes it a warning.
"""

from collections.abc import Collection, Iterator, Mapping

import msgspec
from attrs import evolve, frozen

from ..protocol.assigned_ids import ACTOR
from .field_compatibility import Fault, FieldComparison, Schema
from .schema import FORMAT, reply_text


@frozen
class Incompatibility:
    """One effect of a change."""

    # "message" or "actor"; or "app" or "access", with the id 0
    kind: str
    id: int
    # True if old bytes are rejected or misread; False for a warning.
    breaks: bool
    sentence: str
    # The path of the field, if the effect is that it is gone.
    lost_field: str = ""
    # The full name of an enum's member, if the effect is that it is gone.
    lost_member: str = ""

    def to_dict(self) -> dict[str, object]:
        """Return the finding as the tools print it with --json."""
        return {"kind": self.kind, "id": self.id, "breaks": self.breaks, "sentence": self.sentence}


Selection = Mapping[str, Collection[int]]
"""The ids to look at, under "actor" and "message". Few of an app's messages are ever stored."""


def compare(
    old: Schema, new: Schema, guesses_renames: bool = True, *, only: Selection | None = None
) -> list[Incompatibility]:
    """Return all effects of the change from the old schema to the new one: actors first, by id.
    Without `guesses_renames`, no field of an actor counts as renamed."""
    problems: list[Incompatibility] = []
    for kind, table, faults_of in (("actor", "actors", _actor), ("message", "messages", _message)):
        for id in sorted(old[table], key=int):
            if only is not None and int(id) not in only[kind]:
                continue
            old_entry, new_entry = old[table][id], new[table].get(id)
            if "keyless" in old_entry or ("boxed" in old_entry and new_entry is None):
                continue  # The report names its functions, or its method, instead.
            if "migration" in old_entry:
                continue  # Nothing that is stored or sent holds its message.
            subject = f"{old_entry['name']} ({kind} {id})"
            if "boxed" in old_entry:
                subject = f"The reply of {old_entry['name'].removesuffix(':reply')}"
                # A box is named after its method, so its new name is not worth a finding.
                old_entry = old_entry | {"name": new_entry["name"]}
            elif is_named(old, kind, id):
                subject = old_entry["name"]
            is_message = kind == "message"
            comparison = FieldComparison(
                old, new, guesses_renames or is_message, is_message=is_message
            )
            for fault in faults_of(comparison, old_entry, new_entry):
                remedy = f"; {fault.remedy}" if fault.remedy else ""
                problem = fault.problem
                if "boxed" in old_entry:
                    problem = _of_reply(problem, old_entry["name"])
                sentence = f"{about(subject, problem)}{remedy}."
                problems.append(
                    Incompatibility(
                        kind, int(id), fault.breaks, sentence, fault.lost_field, fault.lost_member
                    )
                )
        problems += _revived(old, new, kind, table)
    return problems


def about(subject: str, problem: str) -> str:
    """Word a problem of a class as a clause that names the class only once."""
    if problem.startswith("it "):
        return f"{subject} {problem.removeprefix('it ')}"
    if problem.startswith((f"{subject}.", f"{subject} ")):
        return problem
    return f"{subject}: {problem}"


def _of_reply(problem: str, box: str) -> str:
    """Remove from a problem's text the name of the box, the generated message in which a reply
    travels."""
    field = f"{box}.value"
    problem = problem.removeprefix(f"{field}: ")
    return problem.replace(f"{field} ", "it ").replace(field, "reply")


def is_named(schema: Schema, kind: str, id: str) -> bool:
    """Return whether programs know this actor type or message by its name, and not by its id."""
    name = schema[f"{kind}s"][id]["name"]
    return schema.get("ids", {}).get(ACTOR + name if kind == "actor" else name) == int(id)


def of_stored(
    written: bytes,
    new: Schema,
    actors: Collection[int],
    messages: Collection[int],
    guesses_renames: bool = True,
) -> list[Incompatibility]:
    """Return the incompatibilities of the new schema with the schema `written`, for the ids of the
    actor types and messages that occur in stored data.

    It compares the types, not the values, because a value may decode and yet mean something else.
    """
    stored_ids = {"actor": actors, "message": messages}
    problems = compare(
        decode_schema(written, only=stored_ids), new, guesses_renames, only=stored_ids
    )
    return [problem for problem in problems if problem.id in stored_ids[problem.kind]]


def _revived(old: Schema, new: Schema, kind: str, table: str) -> Iterator[Incompatibility]:
    """Report each id that belonged to a removed class, and that another class now uses."""
    for id, name in sorted(retired(old)[table].items(), key=lambda item: int(item[0])):
        new_entry = new[table].get(id)
        if new_entry is not None and new_entry["name"] != name:
            sentence = (
                f"{new_entry['name']} ({kind} {id}): this id belonged to the removed class "
                f"{name}, and stored data may still use it; choose an id that was never used."
            )
            yield Incompatibility(kind, int(id), True, sentence)


def retired(schema: Schema) -> dict[str, dict[str, str]]:
    """Return the ids and names of removed classes, as a saved schema lists them."""
    listed = schema.get("retired", {})
    return {table: dict(listed.get(table, {})) for table in ("messages", "actors")}


def kept(old: Schema | None, new: Schema) -> Schema:
    """Return the new schema in the form to save, which lists the ids of removed classes."""
    if old is None:
        return new
    if "ids" in old:  # As in a log, a name keeps its id.
        new = new | {"ids": old["ids"] | new.get("ids", {})}
    removed = retired(old)
    for table, names in removed.items():
        names |= {id: old_entry["name"] for id, old_entry in old[table].items()}
        removed[table] = {id: name for id, name in names.items() if id not in new[table]}
    return new | {"retired": removed} if any(removed.values()) else new


def _message(
    comparison: FieldComparison, old_entry: Schema, new_entry: Schema | None
) -> Iterator[Fault]:
    """Yield the faults of a changed message. `new_entry` is None if the message is gone."""
    old_handler = old_entry.get("taken")
    if new_entry is None:
        yield _message_gone(old_entry, old_handler)
        return
    yield from _versions_and_fields(comparison, old_entry, new_entry)
    if old_handler is None:
        if new_entry["version"] > old_entry["version"]:
            yield Fault(
                f"it rises to version {new_entry['version']}, which the old code cannot read",
                False,
                "first update the clients and workers that receive it",
            )
        return
    new_handler = new_entry.get("taken")
    if new_handler is None:
        yield Fault(
            "no method takes it any more",
            old_handler["kind"] != "query",
            f"keep {old_handler['method']}; it may raise Rejected",
        )
        return
    if new_handler["actor"] != old_handler["actor"]:
        yield Fault(
            f"it went to {old_handler['method']} (actor {old_handler['actor']}) and now goes to "
            f"{new_handler['method']} (actor {new_handler['actor']}), which has different "
            "keys and state",
            remedy="give the new method a message class of its own",
        )
    if new_handler["kind"] != old_handler["kind"]:
        yield Fault(
            f"it went to a @{old_handler['kind']} method and now goes to a @"
            f"{new_handler['kind']} method",
            remedy="give the new method a message class of its own",
        )
    if new_handler["internal"] and not old_handler["internal"]:
        yield Fault(
            "it is now internal, but the log may have it from clients",
            remedy="keep it public, and add a separate message for internal use",
        )
    for id in old_entry["replies"]:
        if id not in new_entry["replies"]:
            name = _reply(comparison.old, id)
            yield Fault(
                f"it no longer declares the reply {name}, but stored replies may be of that type",
                False,
            )
    for id in new_entry["replies"]:
        if id not in old_entry["replies"]:
            name = _reply(comparison.new, id)
            yield Fault(f"it may be answered with {name}, which old clients do not expect", False)


def _message_gone(old_entry: Schema, old_handler: Schema | None) -> Fault:
    match old_handler and old_handler["kind"]:
        case "handler":
            return Fault(
                "it is gone, but it may be in the log, and clients may still send it",
                remedy=_keep(old_entry, "keep the class and its handler, which may raise Rejected"),
            )
        case "on_timer":
            return Fault(
                "it is gone, but timers may still be set for it",
                remedy=_keep(old_entry, "keep the class and its method, which may do nothing"),
            )
        case "query":
            return Fault("it is gone, so old clients that send this query are refused", False)
        case _:
            return Fault("it is gone, but stored replies and events may still contain it", False)


def _keep(old_entry: Schema, remedy: str) -> str:
    """Return the remedy for a removed message. A message that was generated from a method gets
    advice about that method instead."""
    name: str = old_entry["name"]
    if name != old_entry["taken"]["method"]:
        return remedy
    return (
        f'keep the method, or if it was renamed, give the new one was="{name.rpartition(".")[2]}"'
    )


def _reply(schema: Schema, id: int) -> str:
    return reply_text(schema["messages"][str(id)]) if id else "None"


def _actor(
    comparison: FieldComparison, old_entry: Schema, new_entry: Schema | None
) -> Iterator[Fault]:
    """Yield the faults of a changed actor type. `new_entry` is None if the type is gone."""
    if new_entry is None:
        had_assigned_id = "@" + old_entry["name"] in comparison.old.get("ids", ())
        if had_assigned_id:
            remedy = (
                "keep the class and its fields, or if it was renamed, give the new class "
                f'was="{old_entry["name"]}"'
            )
        else:
            remedy = "keep the class, its fields and at least one handler"
        yield Fault("it is gone, but its actors may still be stored", remedy=remedy)
        return
    for id in old_entry.get("results", ()):
        if id not in new_entry.get("results", ()):
            yield Fault(
                f"it no longer has a method for the result of {_reply(comparison.old, id)}",
                False,
                "keep that method until no such effect or post is pending",
            )
    if new_entry["key"] != old_entry["key"]:
        yield Fault(
            f"its keys were {old_entry['key']} and are now {new_entry['key']}",
            remedy="keep this class, and add another one for the new keys",
        )
    yield from _versions_and_fields(comparison, old_entry, new_entry)


def _versions_and_fields(
    comparison: FieldComparison, old_entry: Schema, new_entry: Schema
) -> Iterator[Fault]:
    """Yield the faults of a class that both schemas have. With the same version, its fields are
    compared. A lower version is a fault. With a higher one, it is enough that the upcasters
    reach back to the old version."""
    name, old_version = new_entry["name"], old_entry["version"]
    is_renamed = name != old_entry["name"]
    if new_entry["version"] == old_version:
        faults = list(comparison.fields(old_entry, new_entry, name))
        ids = comparison.old.get("ids", ())
        had_assigned_id = old_entry["name"] in ids or ACTOR + old_entry["name"] in ids
        # The class has a hand-written id, another name and other fields. So the id was probably
        # reused for another class, and one fault says that in place of all the others.
        if is_renamed and faults and not had_assigned_id:
            yield Fault(
                f"its id now belongs to {name}",
                remedy=f"give {name} an id that was never used, and keep {old_entry['name']}",
            )
            return
        advice = (
            f"raise the version to {old_version + 1} and add an @upcast(from_version={old_version})"
        )
        # The generated class of a method's reply or arguments gets advice about the method.
        if name.endswith(":reply") or name == new_entry.get("taken", {}).get("method"):
            advice = "leave this method unchanged and add one with a new name"
        for fault in faults:
            remedy = f"{fault.remedy} {advice}" if fault.remedy else advice
            # A mere warning without a remedy is about a new hook or validator, which a new version
            # would not help.
            is_about_hook = not fault.breaks and not fault.remedy
            yield evolve(fault, remedy="" if is_about_hook else remedy)
    elif new_entry["version"] < old_version:
        yield Fault(
            f"its version was {old_version} and is now {new_entry['version']}",
            remedy="a version cannot go down, so run the newer code",
        )
    elif new_entry["oldest"] > old_version:
        yield Fault(
            f"it is stored in version {old_version}, but the oldest that the new code reads is "
            f"{new_entry['oldest']}",
            remedy=f"keep the upcasters from version {old_version} on",
        )
    if new_entry["version"] == old_version and new_entry["oldest"] > old_entry["oldest"]:
        yield Fault(
            f"version {old_entry['oldest']} can no longer be read, so no log, snapshot or client "
            "may still use it",
            False,
        )
    if is_renamed:
        yield Fault(f"it is now called {name}, which affects no stored data", False)


def decode_schema(text: bytes, *, only: Selection | None = None) -> Schema:
    """Decode a schema from JSON. Raises ValueError if it is invalid or of a later format."""
    schema: Schema = {}
    try:
        schema = msgspec.json.decode(text, type=Schema)
        # Comparing the schema with itself reads every part of interest, and so raises if one is
        # malformed.
        is_valid = kept(schema, schema) == schema and not compare(schema, schema, only=only)
    except KeyError, TypeError, ValueError, AttributeError, msgspec.MsgspecError:
        is_valid = False
    format_number = schema.get("format")
    if isinstance(format_number, int) and format_number > FORMAT:
        raise ValueError(
            f"a later release of leftfold wrote it in format {format_number}, and this one reads "
            f"format {FORMAT}"
        )
    if format_number != FORMAT or not is_valid:
        raise ValueError("it is not a schema, or was changed by hand")
    return schema
