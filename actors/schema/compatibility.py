"""How a schema change affects the data that was written before it.

`compare(old, new)` names every message and actor type whose old bytes the new classes would reject
or misread (`breaks`). It also warns about data that is dropped, or replies that change, without an
error. Old bytes come from logs, snapshots, stored replies, retained events and old clients.

Within one version, field_compatibility.py compares the fields. A removed field counts as renamed,
and is refused, if a new field has its type; otherwise it is only a warning. Upcasters bridge two
versions. They are code, so only their existence can be checked.

A snapshot's header holds the schema that it was written with, so a class that would misread it is
reported before any actor is decoded.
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

    # "message" or "actor"; or "app", with the id 0
    kind: str
    id: int
    # True if old bytes are rejected or misread; False for a warning.
    breaks: bool
    sentence: str
    # The path of the field, if the effect is that it is gone.
    lost_field: str = ""
    # Likewise, the full name of an enum's member.
    lost_member: str = ""

    def to_dict(self) -> dict[str, object]:
        """The finding as the tools print it with --json."""
        return {"kind": self.kind, "id": self.id, "breaks": self.breaks, "sentence": self.sentence}


Selection = Mapping[str, Collection[int]]
"""The ids to look at, under "actor" and "message". Few of an app's messages are ever stored."""


def compare(
    old: Schema, new: Schema, guesses_renames: bool = True, *, only: Selection | None = None
) -> list[Incompatibility]:
    """All effects of the change from the old schema to the new one: actors first, by id. Without
    `guesses_renames`, no field of an actor counts as renamed."""
    problems: list[Incompatibility] = []
    for kind, table, rules in (("actor", "actors", _actor), ("message", "messages", _message)):
        for id in sorted(old[table], key=int):
            if only is not None and int(id) not in only[kind]:
                continue
            was, now = old[table][id], new[table].get(id)
            if "keyless" in was or ("boxed" in was and now is None):
                continue  # Its functions, or its method, are reported.
            if "migration" in was:
                continue  # Nothing that is stored or sent holds its message.
            subject = f"{was['name']} ({kind} {id})"
            if "boxed" in was:
                subject = f"The reply of {was['name'].removesuffix(':reply')}"
                was = was | {"name": now["name"]}
            elif is_named(old, kind, id):
                subject = was["name"]
            comparison = FieldComparison(old, new, guesses_renames or kind != "actor")
            for fault in rules(comparison, was, now):
                remedy = f"; {fault.remedy}" if fault.remedy else ""
                problem = _of_reply(fault.problem, was["name"]) if "boxed" in was else fault.problem
                message = f"{subject}: {problem}{remedy}."
                problems.append(
                    Incompatibility(
                        kind, int(id), fault.breaks, message, fault.lost_field, fault.lost_member
                    )
                )
        problems += _revived(old, new, kind, table)
    return problems


def _of_reply(problem: str, box: str) -> str:
    """The problem without the name of the box in which a reply travels."""
    field = f"{box}.value"
    problem = problem.removeprefix(f"{field}: ")
    return problem.replace(f"{field} ", "it ").replace(field, "reply")


def is_named(schema: Schema, kind: str, id: str) -> bool:
    """Whether programs know this actor type or message by its name, and not by its id."""
    name = schema[f"{kind}s"][id]["name"]
    return schema.get("ids", {}).get(ACTOR + name if kind == "actor" else name) == int(id)


def of_stored(
    written: bytes,
    new: Schema,
    actors: Collection[int],
    messages: Collection[int],
    guesses_renames: bool = True,
) -> list[Incompatibility]:
    """The incompatibilities of the new schema with these types, which occur in stored data.

    It compares the types, not the values, because a value may decode and yet mean something else.
    """
    held = {"actor": actors, "message": messages}
    problems = compare(decode_schema(written, only=held), new, guesses_renames, only=held)
    return [problem for problem in problems if problem.id in held[problem.kind]]


def _revived(old: Schema, new: Schema, kind: str, table: str) -> Iterator[Incompatibility]:
    """Report the ids of removed classes that another class now uses."""
    for id, name in sorted(retired(old)[table].items(), key=lambda item: int(item[0])):
        now = new[table].get(id)
        if now is not None and now["name"] != name:
            message = (
                f"{now['name']} ({kind} {id}): the id was {name}'s, which is gone, and what is "
                "stored may still hold it; take an id that was never used."
            )
            yield Incompatibility(kind, int(id), True, message)


def retired(schema: Schema) -> dict[str, dict[str, str]]:
    """The ids and names of removed classes, as a saved schema lists them."""
    listed = schema.get("retired", {})
    return {table: dict(listed.get(table, {})) for table in ("messages", "actors")}


def kept(old: Schema | None, new: Schema) -> Schema:
    """The new schema in the form to save, which lists the ids of removed classes."""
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
    taken = was.get("taken")
    if now is None:
        yield _message_gone(was, taken)
        return
    yield from _versions_and_fields(comparison, was, now)
    if taken is None:
        if now["version"] > was["version"]:
            yield Fault(
                f"its version rises to {now['version']}, and clients with the old code cannot read it",
                False,
                "give them the newer code first",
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
            f"it went to {taken['method']} (actor {taken['actor']}) and goes to {present['method']} "
            f"(actor {present['actor']}), whose keys and state are others",
            remedy="give the new one a message of its own",
        )
    if present["kind"] != taken["kind"]:
        yield Fault(
            f"a {taken['kind']} took it and a {present['kind']} takes it",
            remedy="give the new one a message of its own",
        )
    if present["internal"] and not taken["internal"]:
        yield Fault(
            "clients may not send it any more, and logs hold it from clients",
            remedy="keep it as it was, and send a message of its own internally",
        )
    for id in was["replies"]:
        if id not in now["replies"]:
            name = _reply(comparison.old, id)
            yield Fault(f"it promises no {name} any more, and kept replies may hold one", False)
    for id in now["replies"]:
        if id not in was["replies"]:
            name = _reply(comparison.new, id)
            yield Fault(f"it may be answered with {name}, which old clients do not expect", False)


def _message_gone(was: Schema, taken: Schema | None) -> Fault:
    match taken and taken["kind"]:
        case "handler":
            return Fault(
                "it is gone, and logs may hold it and clients send it",
                remedy=_keep(was, "keep the class and its handler, which may raise Rejected"),
            )
        case "on_timer":
            return Fault(
                "it is gone, and timers in snapshots may hold it",
                remedy=_keep(was, "keep the class and its method, which may do nothing"),
            )
        case "query":
            return Fault("it is gone, and old clients that ask it are refused", False)
        case _:
            return Fault("it is gone, and kept replies and events may hold it", False)


def _keep(was: Schema, remedy: str) -> str:
    """The remedy for a removed message; a plain method's message gets a different one."""
    name: str = was["name"]
    if name != was["taken"]["method"]:
        return remedy
    return f'keep the method, or mark its new name with was="{name.rpartition(".")[2]}"'


def _reply(schema: Schema, id: int) -> str:
    return reply_text(schema["messages"][str(id)]) if id else "None"


def _actor(comparison: FieldComparison, was: Schema, now: Schema | None) -> Iterator[Fault]:
    if now is None:
        yield Fault(
            "it is gone, and snapshots may hold actors of it",
            remedy=f'keep the class, with its fields and one handler; a renamed Actor takes was="{was["name"]}"'
            if "@" + was["name"] in comparison.old.get("ids", ())
            else "keep the class, with its fields and one handler",
        )
        return
    for id in was.get("results", ()):
        if id not in now.get("results", ()):
            yield Fault(
                f"no method learns any more how a {_reply(comparison.old, id)} has ended",
                False,
                "keep it until none is pending or on its way",
            )
    if now["key"] != was["key"]:
        yield Fault(
            f"its keys were {was['key']} and are {now['key']}",
            remedy="give the type with the new keys an id of its own",
        )
    yield from _versions_and_fields(comparison, was, now)


def _versions_and_fields(comparison: FieldComparison, was: Schema, now: Schema) -> Iterator[Fault]:
    name, version = now["name"], was["version"]
    is_renamed = name != was["name"]
    if now["version"] == version:
        faults = list(comparison.fields(was, now, name))
        ids = comparison.old.get("ids", ())
        is_declared = was["name"] in ids or ACTOR + was["name"] in ids
        if is_renamed and faults and not is_declared:
            yield Fault(
                f"its id is {name}'s now",
                remedy=f"give {name} an id that was never used, and keep {was['name']}",
            )
            return
        advice = (
            f"raise the version to {version + 1} and upcast version {version} with "
            f"@upcast(from_version={version})"
        )
        if name.endswith(":reply") or name == now.get("taken", {}).get("method"):
            advice = "keep the method as it was, and add one with a new name"
        for fault in faults:
            remedy = f"{fault.remedy} {advice}" if fault.remedy else advice
            hooked = not fault.breaks and not fault.remedy
            yield evolve(fault, remedy="" if hooked else remedy)
    elif now["version"] < version:
        yield Fault(
            f"its version was {version} and is {now['version']}",
            remedy="a version only rises: run the newer code",
        )
    elif now["oldest"] > version:
        yield Fault(
            f"it was written in version {version} and is read from version {now['oldest']} on",
            remedy=f"keep the upcasters from version {version} on",
        )
    if now["version"] == version and now["oldest"] > was["oldest"]:
        yield Fault(
            f"version {was['oldest']} is not read any more: logs, snapshots and clients must be "
            "past it",
            False,
        )
    if is_renamed:
        yield Fault(f"its class is called {name} now, which is only a name", False)


def decode_schema(text: bytes, *, only: Selection | None = None) -> Schema:
    """Decode a schema from JSON. Raises ValueError if it is invalid or of a later format."""
    schema: Schema = {}
    try:
        schema = msgspec.json.decode(text, type=Schema)
        # This reads every part that is of interest.
        is_valid = kept(schema, schema) == schema and not compare(schema, schema, only=only)
    except (KeyError, TypeError, ValueError, AttributeError, msgspec.MsgspecError):
        is_valid = False
    form = schema.get("format")
    if isinstance(form, int) and form > FORMAT:
        raise ValueError(f"it has format {form}, of a later leftfold; this one reads {FORMAT}")
    if form != FORMAT or not is_valid:
        raise ValueError("it is not a schema, or was changed by hand")
    return schema
