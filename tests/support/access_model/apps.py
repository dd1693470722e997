"""Draws the rules of an app and of its releases, and writes their sources.

Each command notes in the `Ledger` that it has run, for whom, and under which build. Its `text` is
unique, and is also its reply, its event and the room's next answer, so every output names its cause.
"""

import random
from functools import cache

from attrs import evolve
from simulated_cluster import build_of

from . import vault
from .model import FUNCTIONS, GIVEAWAYS, OPEN_RULES, PASSWORD_LENGTH_MIN, RELAYS, Rules

CLASSES = ("Club", "Team")
METHODS = ("say", "leave", "read", "mine")
MESSAGES = (*METHODS, *RELAYS, "Said")
RULES = (
    None,
    "anyone",
    "users",
    "owner",
    "members",
    "members",
    "staff",
    "shift",
    "shift",
    "caller",
)
AUDIENCES = (
    *[None] * 4,
    *["current"] * 3,
    *("members", "staff", "shift"),
    *("others", "others", "sender_too", "from_staff"),
)
RELAYING = ("guarded", "guarded", "guarded", "members", "members", "open")
BUILDS = 3
LISTS = {
    "members": (
        "self.members",
        "set(self.members)",
        "dict.fromkeys(self.members)",
        "(name for name in self.members)",
    ),
    "staff": (
        "Desk.at(0).staff",
        "Desk.at(0).names()",
        "[seat.key for seat in Seat.find(is_taken=True)]",
    ),
    "shift": (
        "self.members if self.context.time_ns < Desk.at(0).night_ns else Desk.at(0).staff",
        "self.members if Desk.at(0).is_day() else Desk.at(0).staff",
    ),
    "caller": ("self.context.caller if self.context.caller in self.members else None",),
    "others": ("[name for name in self.members if name != self.context.caller]",),
    "sender_too": ("[self.context.caller, *self.members]",),
    "from_staff": ("self.members if self.context.caller in Desk.at(0).staff else []",),
}
"""The ways to write each function."""
STYLES = 24

HEAD = """
from dataclasses import dataclass
from typing import Annotated, Any

from annotated_types import MinLen
from pydantic import BaseModel, SecretStr
from simulated_cluster.costs import spend

from leftfold import Actor, App, Context, Forbidden, Index, Rejected, UsualAudience
from leftfold import audience, command, event, query, timer


class Ledger(Actor[int]):
    entries: list[tuple[str, str, int, int]] = []

    @command(internal=True)
    def add(self, text: str, caller: str | None) -> None:
        self.entries.append((text, caller or "", {build}, self.context.time_ns))


class Clock(Actor[int]):
    timers: int = 0

    @command
    def wind(self, up_to: int | None = None) -> None:
        for _ in range(1 if up_to is None else up_to - self.timers):
            self.context.set_timer(Clock.ring(), after_ns=10**13)
            self.timers += 1

    @timer
    def ring(self) -> None: ...

    @command
    def stop(self) -> None:
        self.context.delete()


class Seat(Actor[str]):
    is_taken: Annotated[bool, Index] = False

    @command(internal=True)
    def take(self, is_taken: bool) -> None:
        self.is_taken = is_taken


class Desk(Actor[int]):
    staff: list[str] = []
    night_ns: int = 2**63 - 1
    guard_ns: int = 0
    last: str = "missing"

    @command
    def appoint(self, text: str, names: list[str]) -> None:
        Ledger.at(0).add(text, self.context.caller)
        for name in (*self.staff, *names):
            Seat.at(name).take(name in names)
        self.staff = names

    @command
    def schedule(self, text: str, ends_ns: int | None) -> None:
        Ledger.at(0).add(text, self.context.caller)
        self.night_ns = 2**63 - 1 if ends_ns is None else ends_ns

    @command
    def slow_down(self, text: str, guard_ns: int) -> None:
        Ledger.at(0).add(text, self.context.caller)
        self.guard_ns = guard_ns

    @command
    def deliver(self, text: str, key: str) -> None:
        Ledger.at(0).add(text, self.context.caller)
        Inbox.at(key).receive(text)

    @command(internal=True)
    def note(self, text: str) -> None:
        self.last = text

    def builder(self, name):
        return self.builder.__globals__[name]  # If it named an event, it would count as emitting it.

    @query
    def names(self) -> list[str]:
        return self.staff

    @query
    def is_day(self) -> bool:
        return self.context.time_ns < self.night_ns


@command(web=True, allow=lambda: Desk.at(0).staff)
def say(context: Context, text: str) -> str:
    Ledger.at(0).add(text, context.caller)
    Desk.at(0).note(text)
    return text


@query(web=True, allow=lambda: Desk.at(0).staff)
def read() -> str:
    return Desk.at(0).last


@command(web=True, allow="users")
def register(password: Annotated[str, MinLen({password_length_min})]) -> None: ...


@event(web=True)
class InboxSaid:
    text: str


def staff_after_a_while():
    spend(Desk.at(0).guard_ns)
    return Desk.at(0).staff


class Inbox(Actor[str], emits=[InboxSaid], allow=staff_after_a_while):
    def receive(self, text):
        self.context.emit(InboxSaid(text))


class Project(Actor[str], allow="anyone"):
    def _note(self, text):
        Ledger.at(0).add(text, self.context.caller)
        return text

    @command(web=True, allow=lambda: Desk.at(0).staff)
    def found(self, text: str) -> str:
        return self._note(text)

    @command(web=True)
    def start(self, text: str) -> str:
        return self._note(text)

    @command(web=True)
    def visit(self, text: str) -> str:
        return self._note(text)

    @command(web=True)
    def branch(self, text: str, keys: list[str]) -> str:
        for key in keys:
            Project.at(key).begin()
        return self._note(text)

    @command(internal=True)
    def begin(self) -> None: ...
"""


def _fixed(allow, exposed, **methods):
    return Rules(
        allow, methods, audience=None, needs_key=None, leaves=False, exposed=frozenset(exposed)
    )


FIXED = {
    "Project": _fixed("anyone", ("found", "start", "visit", "branch"), found="staff"),
    "Inbox": _fixed("staff", ("Said",)),
    "App": _fixed(None, ("say", "read"), say="staff", read="staff"),
}
"""The rules of HEAD, which no release changes."""

CLASS = """

@event({Said})
class {cls}Said:
    text: str
    {event_field}


class {name}(Actor[str], {options}):
    members: list[str] = []
    last: str = ""

    def _note(self, text, to=None):
        Ledger.at(0).add(text, self.context.caller)
        self.last = text
{emit_said}
        return text
{emitter}
    @command({say})
    def say(
        self, text: str, to: list[str] | None = None, cost_ns: int = 0, sets_timer: bool = False
    ) -> str:
        spend(cost_ns)
        if sets_timer:
            Clock.at(0).wind()
        return self._note(text, to)

    @command({leave})
    def leave(self, text: str) -> str:
        return self._note(text)

    @query({read})
    def read(self) -> {read_type}:
        return self.last

    @query({mine})
    def mine(self) -> str:
        return f"{{self.last}} for {{self.context.caller or ''}}"

    @command({relay}, allow="anyone")
    def relay(self, text: str, to: list[str] | None = None) -> str:
        reply = self.context.ask(self.key, {cls}.say(text, to), guarded={is_guarded})
        {check}
        return reply

    @query({peek}, allow="anyone")
    def peek(self) -> str:
        last = self.context.query(self.key, {cls}.read(){query_guard})
        {check}
        return last

    @command({quote}, allow="anyone")
    def quote(self, text: str, to: list[str] | None = None) -> str:
        {nested_read}
        {check}
        return self._note(text, to)

    @command(allow="anyone")
    def whisper(self, to: list[str] | None) -> None:
        self.context.emit({said}("a whisper"), to=to)

    @command(allow="anyone")
    def manage(
        self, text: str, to: list[str] | None = None, names: list[str] | None = None, crowd: int = 0
    ) -> None:
        self._note(text, to)
        if names is not None:
            self.members = [f"colleague {{number}}" for number in range(crowd)] + names

    @command(allow="anyone")
    def dissolve(self, text: str) -> None:
        self._note(text)
        self.context.delete()
"""

EMIT = """\
        if to is None:
            self.context.emit({event}{usual})
        else:
            self.context.emit({event}, to=to)"""

RELAY = "        self._emit({said}(text), to)"
EMITTER = """
    def _emit(self, said: {cls}Said, to):
{emit}
"""

CHECK = """\
if self.context.caller not in self.members:
            raise Forbidden"""

AUDIENCE = """
    @audience
    def readers(self) -> list[str]:
        return {}
"""

GIVEAWAY_SOURCES = {
    "actor in a rejection": """
    @command(internal=True)
    def refuse(self) -> None:
        raise {cls}Full(room=self)


class {cls}Full(Rejected):
    room: Desk
""",
    "secret in a reply": """

class {cls}Login(BaseModel):
    password: SecretStr | None


@query(web=True, allow="users")
def login_of_{cls}() -> list[{cls}Login]: ...
""",
    "secret in an event": """

class {cls}Ticket(BaseModel):
    codes: list[SecretStr]


@event(web=True, allow="users")
class {cls}Issued:
    ticket: {cls}Ticket


@command(allow="users")
def issue_in_{cls}(context: Context) -> None:
    context.emit({cls}Issued({cls}Ticket(codes=[])))
""",
    "keyword": """

@query(allow=lambda: ["owner"])
def keyword_of_{cls}() -> int: ...
""",
    "function": """

@command(allow="users")
def shout_in_{cls}(context: Context) -> None:
    context.emit({cls}Said(""))
""",
}
"""They follow a class in this order, since only the first continues its body."""

SUBCLASS = """

class {cls}({cls}Base): ...
"""

TAIL = """

ACTORS = (Ledger, Clock, Seat, Desk, Inbox, Project, Vault, Club, Team)
app = alias = App(actors=ACTORS)
"""

LISTING = """
listing = App(
    actors=ACTORS,
    web=[
        *(Club.say, Club.leave, Club.read, Club.mine, Club.relay, Club.peek, Club.quote),
        *(Team.say, Team.leave, Team.read, Team.mine, Team.relay, Team.peek, Team.quote),
        *(ClubSaid, TeamSaid),
    ],
)
"""


@cache
def draw_releases(seed):
    """The rules of each build, by class."""
    rng = random.Random(seed)
    releases = [{cls: _consistent(_draw_rules(rng)) for cls in CLASSES}]
    while len(releases) < BUILDS:
        releases.append({cls: _changed(rng, rules) for cls, rules in releases[-1].items()})
    if rng.random() < 0.3:
        cls = rng.choice(CLASSES)
        if releases[1][cls].for_events in FUNCTIONS:
            releases[0][cls] = _before_launch(releases[1][cls])
    return [
        {cls: _accepted(rules, is_listed=number == 0) for cls, rules in release.items()} | FIXED
        for number, release in enumerate(releases)
    ]


def _accepted(rules, *, is_listed):
    """Declare what is public. A web server may list all of the first build, and keep the event."""
    missing = evolve(rules, exposed=frozenset(MESSAGES) if is_listed else rules.exposed).refusals()
    methods = {name: "anyone" if name in missing else rule for name, rule in rules.methods.items()}
    event = "anyone" if rules.for_events is None else rules.event
    rules = evolve(rules, methods=methods, event=event)
    return evolve(
        rules,
        needs_key=False if "needs_key" in missing else rules.needs_key,
        names_usual_audience=rules.needs_receivers,
    )


def draw_unchecked(seed):
    """The rules of one build, which may have to be refused."""
    rng = random.Random(seed)
    return {cls: _with_giveaways(rng, _consistent(_draw_rules(rng))) for cls in CLASSES}


def _with_giveaways(rng, rules):
    giveaways = frozenset(name for name in GIVEAWAYS if rng.random() < 0.3)
    if rules.event not in OPEN_RULES:  # Its guard needs an actor, which a function lacks.
        giveaways -= {"function"}
    return evolve(rules, giveaways=giveaways)


def _draw_rules(rng):
    return Rules(
        allow=rng.choice(RULES),
        methods={method: rng.choice(RULES) if rng.random() < 0.3 else None for method in METHODS},
        audience=rng.choice(AUDIENCES),
        needs_key=rng.choice((None, False, True)),
        leaves=rng.random() < 0.6,
        exposed=frozenset(name for name in MESSAGES if rng.random() < 0.9),
        style=rng.randrange(STYLES),
        event=rng.choice(RULES) if rng.random() < 0.3 else None,
        relays=rng.choice(RELAYING),
    )


def _changed(rng, rules):
    """Most releases change a single thing, since a larger change could hide that one is missed."""
    if rng.random() < 0.15:
        return _for_back_ends(rng, rules)
    other = _draw_rules(rng)
    parts = ["allow"] * 3
    parts += "methods", "audience", "event", "needs_key", "leaves", "exposed", "relays"
    changes = {part: getattr(other, part) for part in rng.sample(parts, rng.choice((1, 1, 3)))}
    return _consistent(evolve(rules, **changes))


def _for_back_ends(rng, rules):
    """Withdraw most messages from the web, and drop the guards that they no longer need."""
    kept = rules.exposed & {rng.choice(MESSAGES)}
    allow = rng.choice((None, None, "users"))
    return evolve(
        rules, allow=allow, methods=dict.fromkeys(METHODS), audience=None, event=None, exposed=kept
    )


def _before_launch(rules):
    """The events are not on the web yet, and have other readers."""
    audience = "members" if rules.for_events == "staff" else "staff"
    return evolve(rules, audience=audience, event=None, exposed=rules.exposed - {"Said"})


def _consistent(rules):
    if rules.audience == "current" and rules.allow not in LISTS:
        return evolve(rules, audience=None)
    return rules


def build(releases, number, *, has_listing=True):
    classes = (_class_source(cls, releases[number][cls]) for cls in CLASSES)
    head = HEAD.format(build=number, password_length_min=PASSWORD_LENGTH_MIN)
    listing = LISTING if number == 0 and has_listing else ""
    return build_of(head + vault.SOURCE + "".join(classes) + TAIL + listing)


def _class_source(cls, rules):
    options = {name: f"web={name in rules.exposed}" for name in MESSAGES}
    for method, rule in rules.methods.items():
        options[method] += f", {_allow(rule, rules.style)}"
    options["leave"] += f", leaves={rules.leaves}"
    options["Said"] += f", {_allow(rules.event, rules.style)}"
    if rules.needs_key is not None:
        options["Said"] += f", needs_key={rules.needs_key}"
    options["is_guarded"] = rules.relays == "guarded"
    is_default = rules.relays == "guarded" and rules.style % 2
    options["query_guard"] = "" if is_default else f", guarded={options['is_guarded']}"
    options["nested_read"] = f"self.context.query(self.key, {cls}.read(){options['query_guard']})"
    if is_default and rules.style % 4 == 1:
        options["nested_read"] = "self.read()"
    options["read_type"] = "Desk" if "actor in a reply" in rules.giveaways else "str"
    options["event_field"] = "by: Desk | None = None" * ("actor in an event" in rules.giveaways)
    options["check"] = CHECK if rules.relays == "members" else ""
    options |= _emitting(cls, rules)
    if rules.audience == "current":
        options["options"] += ', audience="current"'
    is_inherited = rules.style >= STYLES // 2
    source = CLASS.format(cls=cls, name=f"{cls}Base" if is_inherited else cls, **options)
    if rules.audience in LISTS:
        source += AUDIENCE.format(_function(rules.audience, rules.style))
    for name, giveaway in GIVEAWAY_SOURCES.items():
        if name in rules.giveaways:
            source += giveaway.format(cls=cls)
    return source + SUBCLASS.format(cls=cls) if is_inherited else source


def _emitting(cls, rules):
    """The class declares and builds its event, or `Desk` builds it, which takes a guard of its own."""
    usual = ", to=UsualAudience" if rules.names_usual_audience else ""
    allow = _allow(rules.allow, rules.style)
    if rules.event is None or rules.style // 4 % 3 == 1:
        emit = EMIT.format(event=f"{cls}Said(text)", usual=usual)
        options = f"emits=[{cls}Said], {allow}"
        return {"options": options, "said": f"{cls}Said", "emit_said": emit, "emitter": ""}
    said = f"Desk.at(0).builder('{cls}Said')"
    emitter = EMITTER.format(cls=cls, emit=EMIT.format(event="said", usual=usual))
    return {
        "options": allow,
        "said": said,
        "emit_said": RELAY.format(said=said),
        "emitter": emitter,
    }


def _allow(rule, style):
    return f"allow=lambda self: {_function(rule, style)}" if rule in LISTS else f"allow={rule!r}"


def _function(rule, style):
    return LISTS[rule][style % len(LISTS[rule])]
