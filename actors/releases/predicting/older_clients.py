"""Finds the changes that leave stored data readable, but break a client that still has the classes
of the old schema.

schema/compatibility.py asks whether new code can read old bytes. This file asks whether an old
client can read new replies, events and effects, and whether the new code still takes what that
client sends. All findings are warnings.

`was` and `now` are the schemas of one class in the old and the new build. A field's *heir* is the
field of the new class that takes its value. `names_of` lists a field's current name first and its
oldest name last, and messages carry the field under the oldest name.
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
    read, sent = _Walk(old, new, is_read=True), _Walk(old, new, is_read=False)
    outgoing = _outgoing(old)
    found: dict[str, str] = {}
    for id, was in sorted(old["messages"].items(), key=lambda item: item[1]["name"]):
        now = new["messages"].get(id)
        if now is None or now["version"] != was["version"]:
            continue
        sentences: list[str] = []
        if _is_from_clients(was):
            sentences += sent.fields(was, now, now["name"])
            if was["taken"]["kind"] == "handler":
                sentences += _lost_arguments(was, now)
        if int(id) in outgoing:
            sentences += read.fields(was, now, now["name"])
        sentences += (sentence for name, sentence in read.resets.items() if name in sent.resets)
        for sentence in sentences:
            found.setdefault(sentence, id)
    return [Incompatibility("message", int(id), False, sentence) for sentence, id in found.items()]


def added_arguments(old: Schema, new: Schema) -> Iterator[str]:
    """Yield the full names of the optional arguments that clients' requests have gained."""
    for id, now in new["messages"].items():
        was = old["messages"].get(id)
        if was and was["version"] == now["version"] and _is_from_clients(now):
            known = _heirs(was, now).values()
            added = (field for field in now["fields"] if field["default"] and field not in known)
            yield from (f"{now['name']}.{field['name']}" for field in added)


def with_rename_kept(finding: Incompatibility, old: Schema, new: Schema) -> Incompatibility:
    """Correct the advice of a finding that is about a reverted rename.

    Its usual advice is to add a `Was`, but one in the other direction would change the name under
    which messages carry the field. The correction is made here because the original sentence can
    reach a log, and so must not change.
    """
    owner, _, name = finding.lost_field.rpartition(" ")[2].rpartition(".")
    field = _fields_of(old, owner).get(name) if finding.kind == "message" else None
    if field and "was" in field and field["was"][-1] in _fields_of(new, owner):
        return evolve(finding, sentence=_reverted_rename(owner, name, field["was"][-1]))
    return finding


def _fields_of(schema: Schema, owner: str) -> dict[str, Schema]:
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


def _heirs(was: Schema, now: Schema) -> dict[str, Schema]:
    """Map each old field of a message to its new one, as `heirs_of` does. Messages carry each field
    under its oldest name, so a new field with that name matches too."""
    current = {field["name"]: field for field in now["fields"]}
    oldest = {field["name"]: names_of(field)[-1] for field in was["fields"]}
    return {name: current[at] for name, at in oldest.items() if at in current} | heirs_of(was, now)


def _lost_arguments(was: Schema, now: Schema) -> Iterator[str]:
    """Warn of each argument that a command no longer takes. Declaring the removal does not help,
    since a command is refused rather than run without an argument that was passed."""
    heirs = _heirs(was, now)
    for name in (field["name"] for field in was["fields"] if field["name"] not in heirs):
        yield (
            f"{now['name']} no longer takes {name}, so calls from older clients will be "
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

    def fields(self, was: Schema, now: Schema, owner: str) -> Iterator[str]:
        """Yield the warnings about one class, and about those inside it."""
        heirs = _heirs(was, now)
        for field in was["fields"]:
            where = f"{owner}.{field['name']}".replace(":reply.value", "'s reply")
            if heir := heirs.get(field["name"]):
                yield from self._names(names_of(field), names_of(heir), owner)
                yield from self._types(field["type"], heir["type"], where)
            elif self._is_read:
                outcome = "read its default" if field["default"] else f"cannot read {owner}"
                yield f"{where} is no longer sent, so older clients {outcome}. {UPDATE_FIRST}"
        for name in (field["name"] for field in now["fields"] if field not in heirs.values()):
            self.resets[f"{owner}.{name}"] = (
                f"{owner}.{name} is new, so an older page or HTTP client that reads {owner} and "
                "sends it back may reset that field, as does a Python client before leftfold 0.12.0. "
                "Update those clients before it holds values, or let commands take only what changes."
            )

    def _names(self, was: list[str], now: list[str], owner: str) -> Iterator[str]:
        """Warn if a field's oldest name has changed, or if a rename was reverted. Each list has the
        field's names in one build, from the current one to the oldest."""
        if was[-1] != now[-1]:
            former = ", ".join(f'"{name}"' for name in was if name != now[0])
            remedy = "Do not revert the rename" if now[0] == was[-1] else f"Write Was({former})"
            yield (
                f"Messages now carry {owner}.{now[0]} as {now[-1]}, but older clients know it as "
                f"{was[-1]}. {remedy}, unless no such client is left."
            )
        elif was[0] not in now and now[0] in was:
            yield _reverted_rename(owner, was[0], now[0])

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
        for was, now in pairs:
            (kind, inner, limits), (other, others, new_limits) = split_type(was), split_type(now)
            if kind == other == "class" and (inner, others) not in self._seen:
                self._seen.add((inner, others))
                bodies = self._old["classes"][inner], self._new["classes"][others]
                yield from self.fields(*bodies, others)
            elif kind == other == "enum" and self._is_read:
                yield from self._new_members(inner, others)
            elif "members" in limits and "members" in new_limits and self._is_read:
                yield from self._new_members(limits["members"], new_limits["members"])
            elif kind in CONTAINERS and other in CONTAINERS:
                yield from self._types(inner, others, where)
            elif kind == other and kind in ("dict", "tuple"):
                for parts in zip(inner, others, strict=False):
                    yield from self._types(*parts, where)

    def _is_wider(self, old: Type, new: Type) -> bool:
        """Return whether the new type has more values, not counting those of the types inside
        it."""
        (kind, inner), (other, others) = split_type(old)[:2], split_type(new)[:2]
        if kind == other == "tuple":
            return len(others) > len(inner)
        if kind in (*CONTAINERS, "dict", "class") or kind == other == "enum":
            return False
        # Compare the schemas the other way round: could the old type not read the new one's values?
        return any(FieldComparison(self._new, self._old).types(new, old, ""))

    def _new_members(self, old: str, new: str) -> Iterator[str]:
        for member, value in self._new["enums"][new].items():
            if value not in self._old["enums"][old].values():
                yield (
                    f"{new}.{member} is new, so older clients and workers cannot read a message "
                    "that holds it. Update them before it is used."
                )
