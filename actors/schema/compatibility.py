"""Finds how a change of the schema (schema.py) affects the data that was written before the change.

`compare(old, new)` names every message and actor type whose old bytes the new classes would reject
or misread (`breaks`). It also warns about data that is dropped, or replies that change, without an
error. Old bytes come from logs, snapshots, stored replies, retained events and old clients.

Within one version, field_compatibility.py compares the fields. A removed field counts as renamed,
and is refused, if a new field has its type; otherwise it is only a warning. Upcasters bridge two
versions. They are code, so only their existence can be checked.

A snapshot's header holds the schema that it was written with, so a class that would misread it is
reported before any actor is decoded.

An *upcaster* converts the data of one version of a class to the next. In a schema, a `boxed`
message only wraps the plain reply of a method, and the `keyless` actor stands for the app's
functions.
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
    for kind, table, rules in (("actor", "actors", _actor), ("message", "messages", _message)):
        for id in sorted(old[table], key=int):
            if only is not None and int(id) not in only[kind]:
                continue
            was, now = old[table][id], new[table].get(id)
            if "keyless" in was or ("boxed" in was and now is None):
                continue  # The report names its functions, or its method, instead.
            if "migration" in was:
                continue  # Nothing that is stored or sent holds its message.
            subject = f"{was['name']} ({kind} {id})"
            if "boxed" in was:
                subject = f"The reply of {was['name'].removesuffix(':reply')}"
                was = was | {"name": now["name"]}
            elif is_named(old, kind, id):
                subject = was["name"]
            is_message = kind == "message"
            comparison = FieldComparison(
                old, new, guesses_renames or is_message, is_message=is_message
            )
            for fault in rules(comparison, was, now):
                remedy = f"; {fault.remedy}" if fault.remedy else ""
                problem = _of_reply(fault.problem, was["name"]) if "boxed" in was else fault.problem
                message = f"{about(subject, problem)}{remedy}."
                problems.append(
                    Incompatibility(
                        kind, int(id), fault.breaks, message, fault.lost_field, fault.lost_member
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
    held = {"actor": actors, "message": messages}
    problems = compare(decode_schema(written, only=held), new, guesses_renames, only=held)
    return [problem for problem in problems if problem.id in held[problem.kind]]


def _revived(old: Schema, new: Schema, kind: str, table: str) -> Iterator[Incompatibility]:
    """Report each id that belonged to a removed class, and that another class now uses."""
    for id, name in sorted(retired(old)[table].items(), key=lambda item: int(item[0])):
        now = new[table].get(id)
        if now is not None and now["name"] != name:
            message = (
                f"{now['name']} ({kind} {id}): this id belonged to the removed class {name}, and "
                "stored data may still use it; choose an id that was never used."
            )
            yield Incompatibility(kind, int(id), True, message)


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
        names |= {id: was["name"] for id, was in old[table].items()}
        removed[table] = {id: name for id, name in names.items() if id not in new[table]}
    return new | {"retired": removed} if any(removed.values()) else new


def _message(comparison: FieldComparison, was: Schema, now: Schema | None) -> Iterator[Fault]:
    """Yield the faults of a changed message. `was` and `now` are its entries in the two schemas,
    and `now` is None if it is gone. `taken` describes the method that handles it."""
    taken = was.get("taken")
    if now is None:
        yield _message_gone(was, taken)
        return
    yield from _versions_and_fields(comparison, was, now)
    if taken is None:
        if now["version"] > was["version"]:
            yield Fault(
                f"it rises to version {now['version']}, which the old code cannot read",
                False,
                "first update the clients and workers that receive it",
            )
        return
    present = now.get("taken")
    if present is None:
        yield Fault(
            "no method takes it any more",
            taken["kind"] != "query",
            f"keep {taken['method']}; it may raise Rejected",
        )
        return
    if present["actor"] != taken["actor"]:
        yield Fault(
            f"it went to {taken['method']} (actor {taken['actor']}) and now goes to "
            f"{present['method']} (actor {present['actor']}), which has different keys and state",
            remedy="give the new method a message class of its own",
        )
    if present["kind"] != taken["kind"]:
        yield Fault(
            f"it went to a @{taken['kind']} method and now goes to a @{present['kind']} method",
            remedy="give the new method a message class of its own",
        )
    if present["internal"] and not taken["internal"]:
        yield Fault(
            "it is now internal, but the log may have it from clients",
            remedy="keep it public, and add a separate message for internal use",
        )
    for id in was["replies"]:
        if id not in now["replies"]:
            name = _reply(comparison.old, id)
            yield Fault(
                f"it no longer declares the reply {name}, but stored replies may be of that type",
                False,
            )
    for id in now["replies"]:
        if id not in was["replies"]:
            name = _reply(comparison.new, id)
            yield Fault(f"it may be answered with {name}, which old clients do not expect", False)


def _message_gone(was: Schema, taken: Schema | None) -> Fault:
    match taken and taken["kind"]:
        case "handler":
            return Fault(
                "it is gone, but it may be in the log, and clients may still send it",
                remedy=_keep(was, "keep the class and its handler, which may raise Rejected"),
            )
        case "on_timer":
            return Fault(
                "it is gone, but timers may still be set for it",
                remedy=_keep(was, "keep the class and its method, which may do nothing"),
            )
        case "query":
            return Fault("it is gone, so old clients that send this query are refused", False)
        case _:
            return Fault("it is gone, but stored replies and events may still contain it", False)


def _keep(was: Schema, remedy: str) -> str:
    """Return the remedy for a removed message. A message that was generated from a method gets
    advice about that method instead."""
    name: str = was["name"]
    if name != was["taken"]["method"]:
        return remedy
    return (
        f'keep the method, or if it was renamed, give the new one was="{name.rpartition(".")[2]}"'
    )


def _reply(schema: Schema, id: int) -> str:
    return reply_text(schema["messages"][str(id)]) if id else "None"


def _actor(comparison: FieldComparison, was: Schema, now: Schema | None) -> Iterator[Fault]:
    if now is None:
        yield Fault(
            "it is gone, but its actors may still be stored",
            remedy="keep the class and its fields, or if it was renamed, give the new class "
            f'was="{was["name"]}"'
            if "@" + was["name"] in comparison.old.get("ids", ())
            else "keep the class, its fields and at least one handler",
        )
        return
    for id in was.get("results", ()):
        if id not in now.get("results", ()):
            yield Fault(
                f"it no longer has a method for the result of {_reply(comparison.old, id)}",
                False,
                "keep that method until no such effect or post is pending",
            )
    if now["key"] != was["key"]:
        yield Fault(
            f"its keys were {was['key']} and are now {now['key']}",
            remedy="keep this class, and add another one for the new keys",
        )
    yield from _versions_and_fields(comparison, was, now)


def _versions_and_fields(comparison: FieldComparison, was: Schema, now: Schema) -> Iterator[Fault]:
    """Yield the faults of a class that both schemas have. With the same version, its fields are
    compared. A lower version is a fault. With a higher one, it is enough that the upcasters
    reach back to the old version."""
    name, version = now["name"], was["version"]
    is_renamed = name != was["name"]
    if now["version"] == version:
        faults = list(comparison.fields(was, now, name))
        ids = comparison.old.get("ids", ())
        is_declared = was["name"] in ids or ACTOR + was["name"] in ids
        # The class has a hand-written id, another name and other fields. So the id was probably
        # reused for another class, and one fault says that in place of all the others.
        if is_renamed and faults and not is_declared:
            yield Fault(
                f"its id now belongs to {name}",
                remedy=f"give {name} an id that was never used, and keep {was['name']}",
            )
            return
        advice = f"raise the version to {version + 1} and add an @upcast(from_version={version})"
        if name.endswith(":reply") or name == now.get("taken", {}).get("method"):
            advice = "leave this method unchanged and add one with a new name"
        for fault in faults:
            remedy = f"{fault.remedy} {advice}" if fault.remedy else advice
            # A mere warning without a remedy is about a new hook or validator, which a new version
            # would not help.
            hooked = not fault.breaks and not fault.remedy
            yield evolve(fault, remedy="" if hooked else remedy)
    elif now["version"] < version:
        yield Fault(
            f"its version was {version} and is now {now['version']}",
            remedy="a version cannot go down, so run the newer code",
        )
    elif now["oldest"] > version:
        yield Fault(
            f"it is stored in version {version}, but the oldest that the new code reads is "
            f"{now['oldest']}",
            remedy=f"keep the upcasters from version {version} on",
        )
    if now["version"] == version and now["oldest"] > was["oldest"]:
        yield Fault(
            f"version {was['oldest']} can no longer be read, so no log, snapshot or client may "
            "still use it",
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
    form = schema.get("format")
    if isinstance(form, int) and form > FORMAT:
        raise ValueError(
            f"a later release of leftfold wrote it in format {form}, and this one reads format "
            f"{FORMAT}"
        )
    if form != FORMAT or not is_valid:
        raise ValueError("it is not a schema, or was changed by hand")
    return schema
