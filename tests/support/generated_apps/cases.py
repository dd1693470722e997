"""A case: an app, a history and the readers to compare. It is plain data, whose repr can be pasted
into a test, and it alone determines a run."""

from functools import cached_property

from attrs import evolve, frozen

from .field_types import BOOL, INT, Class, Items, Scalar, Type
from .text_keys import key_of_text
from .undeclared import Diary


@frozen
class Field:
    """A field of an actor. Commands write it, a query reads it, and each write emits an event."""

    name: str
    type: Type
    default: object
    method: str = ""
    """How the names of its methods begin; empty if it has none."""
    argument: str = "value"
    event: str = ""
    index: str = ""
    """Empty, "plain", "ordered", "unique", or "none" for a field that is searched without one."""
    is_private: bool = False
    """Whether only `CONFIDANT` receives its events."""
    changes: tuple = ()
    """Those of `FIELD_CHANGES` that the upgrade makes."""
    allow: str = ""
    """One of `GUARDS`, for the methods that write it."""
    is_unbounded: bool = False
    """Whether requests and corrections may give it NaN or an infinity."""
    is_constrained: bool = False
    """Whether its type has a constraint, which every value meets."""
    frees: bool = False
    """Whether the commands that write it are marked `frees=True`."""


CONFIDANT = "ann"
CREATE, CANCEL = "set_up", "cancel_attempt"
FAILOVER = "failover"
"""A history with this step runs on three replicas."""
GUARDS = {
    "": lambda caller, is_sound: True,
    '"anyone"': lambda caller, is_sound: True,
    '"users"': lambda caller, is_sound: caller is not None,
    'lambda: ["ann", "cy"]': lambda caller, is_sound: caller in ("ann", "cy"),
    'lambda actor: {"ann", "cy"} if actor.is_sound else "bob"': lambda caller, is_sound: (
        caller in (("ann", "cy") if is_sound else ("bob",))
    ),
}
"""The source of an `allow=`, and whom it admits to an actor whose invariant holds or not."""
BOOKKEEPING = (Field("is_sound", BOOL, True), Field("ticks", INT, 0), Field("alarm", INT, 0))
"""Every actor has these: its invariant, a count by which a test sees that delayed work is done,
and the id of its running schedule."""

FIELD_CHANGES = {
    "rename the field": lambda field: evolve(field, name=f"{field.name}2"),
    "rename the methods": lambda field: evolve(field, method=f"{field.method}2"),
    "rename the event": lambda field: evolve(field, event=f"{field.event}2"),
    "add a field like it": lambda field: field,
    "copy it into a list": lambda field: field,
    "copy it in a migration": lambda field: field,
}
"""How the upgrade changes a field. Renaming and copying it take an upcaster, except that
a migration can copy a field of a plain actor."""


@frozen(slots=False)
class ActorType:
    name: str
    key: Scalar
    is_plain: bool
    """Otherwise its handlers take message classes."""
    fields: tuple
    is_renamed: bool = False
    """By the upgrade."""
    added: tuple = ()
    """The fields that the upgrade has added, each with the number of the field that it copies."""
    has_mixin: bool = False
    """Whether it inherits its fields from an ordinary class."""
    text_key: Type | None = None
    """A tuple or an enum that it declares as its key. Then `key` is `str`, as in every tool."""
    needs_creating: bool = False
    """Whether its fields lack defaults, and get them from the command `CREATE`."""
    diary: Diary | None = None

    @property
    def declared_key(self):
        return self.text_key or self.key

    @property
    def has_audience(self):
        """Whether an `@audience` method makes its events private, in place of `to=`."""
        return all(field.is_private for field in self.fields)

    def python_key(self, key):
        """A key as the app's own code has it."""
        return key if self.text_key is None else key_of_text(self.text_key, key)

    @property
    def all_fields(self):
        return (*self.fields, *BOOKKEEPING, *self._diaries, *(field for field, _ in self.added))

    @property
    def _diaries(self):
        if self.diary is None:
            return []
        written = tuple(field.type for field in self.fields)
        return [Field("diary", evolve(self.diary, written=written), [])]

    @property
    def diary_number(self):
        """Its place in `all_fields`."""
        return len(self.fields) + len(BOOKKEEPING)

    @cached_property
    def state(self):
        return Class(self.name, tuple((field.name, field.type) for field in self.all_fields))

    def message_name(self, method):
        return f"{self.name}.{method}" if self.is_plain else f"{self.name}_{method}"

    def upgraded(self):
        fields, added = [], []
        for number, field in enumerate(self.fields):
            if "add a field like it" in field.changes:
                added.append((Field(f"{field.name}_too", field.type, field.default), None))
            if "copy it into a list" in field.changes:
                added.append((Field(f"{field.name}_was", Items("list", field.type), []), number))
            if "copy it in a migration" in field.changes:
                copy = Field(
                    f"{field.name}_kept", Items("list", field.type), [], changes=field.changes
                )
                added.append((copy, number))
            for change in field.changes:
                field = FIELD_CHANGES[change](field)
            fields.append(field)
        name = self.name + "2" * self.is_renamed
        diary = self.diary and evolve(self.diary, is_upgraded=True)
        return evolve(self, name=name, fields=tuple(fields), added=tuple(added), diary=diary)


@frozen
class Call:
    """A command that is to write a value to a field."""

    source: str
    """How it arrives: one of `sources.SOURCES`."""
    route: str
    """What it does then: one of `routes.ROUTES`."""
    actor: int
    key: object
    field: int
    value: object
    ending: str = "succeed"
    """How the write ends: one of `ENDINGS`."""


ENDINGS = {
    "succeed": "OK",
    "break the invariant": "OK",
    "reject": "REJECTED",
    "forbid": "FORBIDDEN",
    "raise": "FAILED",
    "store a wrong value": "FAILED",
}
"""With the status that each leads to. Where no client waits, FORBIDDEN becomes FAILED."""
REASON = 'No "[/b]",\nthank you é'
"""Of every rejection and refusal by a handler."""


@frozen(slots=False)
class Case:
    mode: str
    """One of `running.WORLDS`."""
    actors: tuple
    steps: tuple
    """Calls, and names of `interruptions.INTERRUPTIONS`."""
    readers: tuple
    """Names of `readers.READERS`."""
    seed: int = 0
    """For what the readers choose, such as the position to look at."""
    waits_for_timers: bool = False
    """Whether the app has `wait_for_timers_s`."""

    @cached_property
    def versions(self):
        """The actor types before the upgrade and, if there is one, after it."""
        upgraded = [tuple(actor.upgraded() for actor in self.actors)]
        return [self.actors, *upgraded * ("upgrade" in self.steps)]

    @property
    def calls(self):
        return [step for step in self.steps if isinstance(step, Call)]
