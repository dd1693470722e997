"""Finds the changes that leave stored data readable, but break a client that still has the classes
of the old schema.

schema/compatibility.py asks whether new code can read old bytes. This file asks whether an old
client can read new replies, events and effects, and whether the new code still takes what that
client sends. All findings are warnings.

`old` and `new` are the schemas of the two builds, and `old_class` and `new_class` describe one
class in each. A field's *heir* is the field of the new class that takes its value. `names_of` lists
a field's current name first and its oldest name last, and messages carry the field under the oldest
name. A message that a method takes describes that method under the key "taken".

`client_warnings` makes two walks through the types: one through what clients read, and one through
what they send. A new field in a record that both walks meet gets a warning too, since a client may
read the record and send it back without that field.
"""

from collections.abc import Iterator

from attrs import evolve

from ...schema.compatibility import Incompatibility
from ...schema.field_compatibility import FieldComparison, Schema, alternatives, heirs_of, names_of
from ...schema.schema import Type, split_type, text_of

UPDATE_FIRST = "Update those clients first."
CONTAINERS = "list", "set", "frozenset", "sequence"


def client_warnings(old: Schema, new: Schema) -> list[Incompatibility]:
    """Return each warning once, with the first message that it concerns."""
    read_walk = _Walk(old, new, is_read=True)
    sent_walk = _Walk(old, new, is_read=False)
    outgoing = _outgoing(old)
    found: dict[str, str] = {}
    for id, old_class in sorted(old["messages"].items(), key=lambda item: item[1]["name"]):
        new_class = new["messages"].get(id)
        if new_class is None or new_class["version"] != old_class["version"]:
            continue
        sentences: list[str] = []
        if _is_from_clients(old_class):
            sentences += sent_walk.fields(old_class, new_class, new_class["name"])
            if old_class["taken"]["kind"] == "handler":  # It is a command, and not a query.
                sentences += _lost_arguments(old_class, new_class)
        if int(id) in outgoing:
            sentences += read_walk.fields(old_class, new_class, new_class["name"])
        for field_name, sentence in read_walk.resets.items():
            if field_name in sent_walk.resets:
                sentences.append(sentence)
        for sentence in sentences:
            found.setdefault(sentence, id)
    return [Incompatibility("message", int(id), False, sentence) for sentence, id in found.items()]


def added_arguments(old: Schema, new: Schema) -> Iterator[str]:
    """Yield the full names of the optional arguments that clients' requests have gained."""
    for id, new_class in new["messages"].items():
        old_class = old["messages"].get(id)
        if (
            old_class
            and old_class["version"] == new_class["version"]
            and _is_from_clients(new_class)
        ):
            heirs = _heirs(old_class, new_class).values()
            added = (
                field for field in new_class["fields"] if field["default"] and field not in heirs
            )
            yield from (f"{new_class['name']}.{field['name']}" for field in added)


def with_rename_kept(finding: Incompatibility, old: Schema, new: Schema) -> Incompatibility:
    """Correct the advice of a finding that is about a reverted rename.

    Suppose that the field `a` was renamed to `b` with `Was("a")`, and is now called `a` again. The
    usual advice for the lost field `b` is to add `Was("b")`. But that would change the name under
    which messages carry the field. The correction is made here because the original sentence can
    reach a log, and so must not change.
    """
    # The last word of `lost_field` is "Class.field". A field lists its former names under "was".
    owner, _, name = finding.lost_field.rpartition(" ")[2].rpartition(".")
    field = _fields_of(old, owner).get(name) if finding.kind == "message" else None
    if field and "was" in field and field["was"][-1] in _fields_of(new, owner):
        return evolve(finding, sentence=_reverted_rename(owner, name, field["was"][-1]))
    return finding


def _fields_of(schema: Schema, owner: str) -> dict[str, Schema]:
    """Return the fields of the record or message class named `owner`, by name."""
    messages = (body for body in schema["messages"].values() if body["name"] == owner)
    body = schema["classes"].get(owner) or next(messages, None)
    return {field["name"]: field for field in body["fields"]} if body else {}


def _reverted_rename(owner: str, name: str, oldest: str) -> str:
    return (
        f"{owner}.{name} has its former name {oldest} again, which newer pages and HTTP clients do "
        f'not use. Keep {name} with Was("{oldest}"): a `Was` in the other direction would hide '
        "the field from the oldest clients."
    )


def _is_from_clients(message: Schema) -> bool:
    taken = message.get("taken")
    return taken is not None and taken["kind"] != "on_timer" and not taken["internal"]


def _outgoing(schema: Schema) -> set[int]:
    """Return the ids of the messages that clients and workers read: replies, events and effects."""
    requests = filter(_is_from_clients, schema["messages"].values())
    ids = {id for request in requests for id in request["replies"]}
    for actor in schema["actors"].values():
        ids.update(actor["emits"], actor.get("results", ()))
    return ids


def _heirs(old_class: Schema, new_class: Schema) -> dict[str, Schema]:
    """Map each old field of a message to its new one, as `heirs_of` does. Messages carry each field
    under its oldest name, so a new field with that name matches too."""
    new_fields = {field["name"]: field for field in new_class["fields"]}
    oldest_names = {field["name"]: names_of(field)[-1] for field in old_class["fields"]}
    by_oldest_name = {
        name: new_fields[oldest] for name, oldest in oldest_names.items() if oldest in new_fields
    }
    return by_oldest_name | heirs_of(old_class, new_class)


def _lost_arguments(old_class: Schema, new_class: Schema) -> Iterator[str]:
    """Warn of each argument that a command no longer takes. Declaring the removal does not help,
    since a command is refused rather than run without an argument that was passed."""
    heirs = _heirs(old_class, new_class)
    for name in (field["name"] for field in old_class["fields"] if field["name"] not in heirs):
        yield (
            f"{new_class['name']} no longer takes {name}, so calls from older clients will be "
            "refused if they pass it. Update those clients before "
            f"the release, which works if {name} has a default in the active build."
        )


class _Walk:
    """A walk through the types that clients read, or through those that they send."""

    def __init__(self, old: Schema, new: Schema, *, is_read: bool) -> None:
        self._old = old
        self._new = new
        self._is_read = is_read
        self._seen = set[tuple[str, str]]()
        self.resets: dict[str, str] = {}
        """A warning for each new field that the walk has met. It is issued only if clients both
        read and send the field's record."""

    def fields(self, old_class: Schema, new_class: Schema, owner: str) -> Iterator[str]:
        """Yield the warnings about one class, and about those inside it."""
        heirs = _heirs(old_class, new_class)
        for field in old_class["fields"]:
            where = f"{owner}.{field['name']}".replace(":reply.value", "'s reply")
            if heir := heirs.get(field["name"]):
                yield from self._names(names_of(field), names_of(heir), owner)
                yield from self._types(field["type"], heir["type"], where)
            elif self._is_read:
                outcome = "read its default" if field["default"] else f"cannot read {owner}"
                yield f"{where} is no longer sent, so older clients {outcome}. {UPDATE_FIRST}"
        for name in (field["name"] for field in new_class["fields"] if field not in heirs.values()):
            self.resets[f"{owner}.{name}"] = (
                f"{owner}.{name} is new, so an older page or HTTP client that reads {owner} and "
                "sends it back may reset that field, as does a Python client before leftfold 0.12.0. "
                "Update those clients before it holds values, or let commands take only what changes."
            )

    def _names(self, old_names: list[str], new_names: list[str], owner: str) -> Iterator[str]:
        """Warn if a field's oldest name has changed, or if a rename was reverted. Each list has the
        field's names in one build, from the current one to the oldest."""
        old_name, old_wire_name = old_names[0], old_names[-1]
        new_name, new_wire_name = new_names[0], new_names[-1]
        if old_wire_name != new_wire_name:
            former = ", ".join(f'"{name}"' for name in old_names if name != new_name)
            is_reverted = new_name == old_wire_name
            remedy = "Do not revert the rename" if is_reverted else f"Write Was({former})"
            yield (
                f"Messages now carry {owner}.{new_name} as {new_wire_name}, but older clients know it as "
                f"{old_wire_name}. {remedy}, unless no such client is left."
            )
        elif old_name not in new_names and new_name in old_names:
            yield _reverted_rename(owner, old_name, new_name)

    def _types(self, old: Type, new: Type, where: str) -> Iterator[str]:
        """Yield the warnings about one type and the types inside it. The members of the old and the
        new union are paired first, so a new member that is left over widens the type."""
        pairs = list(FieldComparison(self._old, self._new).pairs(old, new))
        has_more = len(pairs) < len(alternatives(self._new, new))
        if self._is_read and (has_more or any(self._is_wider(*pair) for pair in pairs)):
            yield (
                f"{where} may now be {text_of(new)}, but older clients read only {text_of(old)}. "
                f"{UPDATE_FIRST}"
            )
        for old_member, new_member in pairs:
            # A type's `inner` is the name of its class or enum, or else the types of its items.
            old_kind, old_inner, old_limits = split_type(old_member)
            new_kind, new_inner, new_limits = split_type(new_member)
            if old_kind == new_kind == "class" and (old_inner, new_inner) not in self._seen:
                self._seen.add((old_inner, new_inner))
                old_class = self._old["classes"][old_inner]
                new_class = self._new["classes"][new_inner]
                yield from self.fields(old_class, new_class, new_inner)
            elif old_kind == new_kind == "enum" and self._is_read:
                yield from self._new_members(old_inner, new_inner)
            # A type with the limit "members" takes only members of the enum that the limit names.
            elif "members" in old_limits and "members" in new_limits and self._is_read:
                yield from self._new_members(old_limits["members"], new_limits["members"])
            elif old_kind in CONTAINERS and new_kind in CONTAINERS:
                yield from self._types(old_inner, new_inner, where)
            elif old_kind == new_kind and old_kind in ("dict", "tuple"):
                for old_item, new_item in zip(old_inner, new_inner, strict=False):
                    yield from self._types(old_item, new_item, where)

    def _is_wider(self, old: Type, new: Type) -> bool:
        """Return whether the new type has more values, not counting those of the types inside
        it."""
        old_kind, old_inner, _ = split_type(old)
        new_kind, new_inner, _ = split_type(new)
        if old_kind == new_kind == "tuple":
            return len(new_inner) > len(old_inner)
        if old_kind in (*CONTAINERS, "dict", "class") or old_kind == new_kind == "enum":
            return False
        # Compare the schemas the other way round: could the old type not read the new one's values?
        return any(FieldComparison(self._new, self._old).types(new, old, ""))

    def _new_members(self, old: str, new: str) -> Iterator[str]:
        """Warn of each value that the enum named `new` has, and the enum named `old` lacks."""
        for member, value in self._new["enums"][new].items():
            if value not in self._old["enums"][old].values():
                yield (
                    f"{new}.{member} is new, so older clients and workers cannot read a message "
                    "that holds it. Update them before it is used."
                )
