"""Compares all that clients see, and all that the ledger records, with the model.

A request can race a change, so it is judged by all worlds that were in force while it was under way.
What gets through must be allowed in one of them, and what is withheld must be forbidden in one.
The ledger has the order of the log, so a command's guard is judged by exactly one world.
"""

import contextlib
from collections import Counter
from math import inf

from attrs import Factory, define, evolve, field
from simulated_cluster import SECOND

from .model import (
    FEED_LAG_S,
    RELAYS,
    RELEASE_S,
    Event,
    Login,
    Room,
    World,
    may_run_after_restore,
    may_run_on_retry,
)
from .wire import EPOCH_S

WILLS = ("will", "presence")
REFUSED, MISSING, UNDECIDED = "refused", "missing", "undecided"
"""Outcomes, besides the value of a reply."""


class Disagreement(AssertionError):
    """The product and the model differ."""


def require(condition, problem, subject):
    if not condition:
        raise Disagreement(f"{problem}: {subject}")


@define(eq=False)
class Request:
    """`kind` is "command", "query", "live", "access", or one of WILLS. The back end has no login."""

    kind: str
    login: Login | None
    room: Room | None
    method: str
    fields: dict
    sent_s: float
    outcome: object = None
    worlds: list = field(factory=list, repr=False)
    """The worlds that were in force until its outcome arrived."""
    is_under_quota: bool = field(default=False, repr=False)
    """Whether founders.py judges a refusal for the actor quota."""
    is_over_limit: bool = field(default=False, repr=False)
    """Whether its status was 429."""
    completed_s: float = field(default=-inf, repr=False)
    """When the back end got its reply."""
    is_refused_by_handler: bool = field(default=False, repr=False)
    """Whether an attempt over HTTP certainly was."""
    addressed_s: float = field(init=False, repr=False)
    """It is meant for the cluster of this time."""

    def __attrs_post_init__(self):
        self.addressed_s = self.sent_s

    @property
    def text(self):
        return self.fields.get("text")


@define(eq=False)
class Subscription:
    caller: str
    room: Room
    has_history: bool
    created_s: float
    is_direct: bool = False
    """Whether it is at the replica, where the web server's rules do not apply."""
    first: int | None = None
    """How many commands had run before the first event that is owed; None until it is confirmed."""
    sent_s: float = inf
    confirmed_s: float = inf
    """These two are for the current connection."""
    position: object = None
    received: set = field(factory=set, repr=False)

    def send(self, now_s):
        self.sent_s = now_s
        self.confirmed_s = inf

    @property
    def is_confirmed(self):
        return self.confirmed_s < inf


@define
class Ran:
    """A command in the ledger, and the world in which it ran."""

    time_s: float
    world: World
    event: Event | None


@define
class Log:
    """What the ledger says so far. A backup holds a copy."""

    world: World
    ran: dict[str, Ran] = Factory(dict)
    last: dict[Room, str] = Factory(dict)
    night_ns: float = inf
    """When the night begins. `world` does not wait for that."""

    def copy(self):
        return Log(self.world, dict(self.ran), dict(self.last), self.night_ns)


def after(world, request):
    """The world after a command."""
    names = request.fields.get("names")
    if request.method == "appoint":
        return evolve(world, staff=frozenset(names))
    if request.method == "schedule":
        return world.at_night(request.fields["ends_ns"] is not None)
    members = dict(world.members)
    if request.method == "dissolve":
        members.pop(request.room, None)
        world = evolve(world, dissolved=(*world.dissolved, request.room))
    elif names is not None:
        members[request.room] = frozenset(names)
    return evolve(world, members=members)


class Judge:
    def __init__(self, cluster, releases, world):
        self.cluster = cluster
        self.releases = releases
        self.world = world
        self.log = Log(world)
        self.commands = {}
        """By text."""
        self.seen = Counter()
        """How often each kind of verdict was checked."""
        self.calm_since_s = 0
        """The end of the last outage, release or overload."""
        self.calms = []
        """The beginning and the end of each earlier time without those."""
        self.restored_s = 0
        self._writable_since_s = 0
        self._former = []
        """The earlier worlds, each with the time until which it was in force."""

    @property
    def now_s(self):
        return self.cluster.now_s

    @property
    def is_disrupted(self):
        """Whether the web server has a reason to close connections, and to answer 503."""
        return self.now_s < self.calm_since_s

    @contextlib.contextmanager
    def changing_to(self, world):
        """During the block, both the old world and the new one are in force."""
        former = [self.world, inf]
        self._former.append(former)
        self.world = world
        yield
        former[1] = self.now_s

    @contextlib.contextmanager
    def unable_to_write(self):
        self._writable_since_s = inf
        yield
        self._writable_since_s = self.now_s

    def worlds_since(self, since_s):
        return [self.world, *(world for world, until_s in self._former if until_s > since_s)]

    def request(self, kind, login, room, method, **fields):
        request = Request(kind, login, room, method, fields, self.now_s)
        if kind in ("command", *WILLS):
            fields["text"] = f"text-{len(self.commands)};"
            self.commands[request.text] = request
        return request

    # Commands that have run

    def read_ledger(self):
        replica = self.cluster[1]
        if not replica.is_ready:
            return
        machine = replica.machine
        classes = {actor.name: actor.cls for actor in machine.app.actor_types.values()}
        entries = machine.instance(classes["Ledger"], 0).entries
        for text, caller, build, time_ns in entries[len(self.log.ran) :]:
            request = self.commands[text]
            world = evolve(self.log.world, rules=self.releases[build])
            then = world.at_night(time_ns >= self.log.night_ns)
            require(text not in self.log.ran, "a command ran twice", request)
            if request.login is not None:
                self._check_run(request, caller, then)
            event = request.room and then.emit(request.room, request.fields.get("to"), caller)
            self.log.ran[text] = Ran(time_ns / SECOND - EPOCH_S, then, event)
            if request.method == "schedule":
                ends_ns = request.fields["ends_ns"]
                self.log.night_ns = inf if ends_ns is None else ends_ns
            self.log.last[request.room] = MISSING if request.method == "dissolve" else text
            self.log.world = after(world, request)

    def _check_run(self, request, caller, world):
        self.seen[f"{request.kind} ran"] += 1
        call = request.room, request.method
        require(caller == request.login.caller, f"a command ran as {caller!r}", request)
        require(request.outcome != REFUSED, "a refused command ran", request)
        require(self.may_be_logged(request), "the web server passed on a command", request)
        if request.kind in WILLS:
            since = world, *self.worlds_since(request.sent_s)
            is_justified = any(each.justifies_will(caller, *call, world) for each in since)
            require(is_justified, "a will ran that no build has allowed", request)
            require(world.offers_will(*call), "a will ran that its build has withdrawn", request)
            at_entry = self._worlds_of(request)
            of_this_actor = [each for each in at_entry if each.has_same_actor(world, request.room)]
            has_entered = any(each.may_run(caller, *call) for each in of_this_actor)
            was_present = request.kind == "presence" and has_entered
            is_allowed = world.may_run_will(caller, *call, was_present=was_present)
        else:
            is_meant = may_run_after_restore(request.addressed_s, self.restored_s)
            require(is_meant, "a command for the former cluster ran", request)
            is_pending = may_run_on_retry(has_reached_handler=request.is_refused_by_handler)
            require(is_pending, "a command ran after its handler had refused it", request)
            is_allowed = world.may_run_from_web(caller, *call)
        require(is_allowed, "a forbidden command ran", request)

    def _worlds_of(self, request):
        return request.worlds or self.worlds_since(request.sent_s)

    def may_be_logged(self, request):
        call = request.login, request.room, request.method
        worlds = self._worlds_of(request)
        return any(world.may_send(*call) and _has_room(world, request) for world in worlds)

    def has_run(self, request):
        self.read_ledger()
        return request.text in self.log.ran

    def is_will_owed(self, request):
        """Whether this will must have run, now that everyone has left."""
        if request.outcome in (None, REFUSED):
            return False
        room = request.room
        call = request.login.caller, room, request.method
        has_entered = all(world.may_run(*call) for world in request.worlds)
        rules = [world.rules[room.cls] for world in request.worlds]
        is_guarded = all(each.for_method("leave") not in (None, "anyone") for each in rules)
        is_marked = all(each.leaves for each in rules)
        was_present = request.kind == "presence" and has_entered and is_guarded and is_marked
        since = self.worlds_since(request.sent_s)
        is_kept = all(each.keeps_open_will(room, request.method) for each in since)
        if not is_kept and any(each.may_cancel_will(room, request.method) for each in since):
            return False
        return all(
            room in world.members and world.may_run_will(*call, was_present=was_present)
            for world in since
        )

    # Replies and answers

    def answered(self, request, outcome):
        self.seen[f"{request.kind} {REFUSED if outcome == REFUSED else 'answered'}"] += 1
        has_run = self.has_run(request)
        request.outcome = outcome
        request.worlds = self.worlds_since(request.sent_s)
        if outcome == REFUSED:
            require(not has_run, "a command that ran is reported as refused", request)
            is_owed = all(_allows(world, request) for world in request.worlds)
            is_for_quota = request.is_under_quota and request.is_over_limit
            require(is_for_quota or not is_owed, "an allowed request was refused", request)
        elif request.kind == "command":
            require(outcome == request.text, "a command got another's reply", request)
            is_known = has_run or not self.cluster[1].is_ready
            require(is_known, "a command that has not run got a reply", request)
        elif request.kind not in WILLS:
            self._check_answer(request)

    def forbidden(self, request):
        """A request got 403. If nothing else could have refused it, its handler has."""
        self.answered(request, REFUSED)
        call = request.login, request.room, request.method
        is_passed_on = all(
            world.may_send(*call) and _has_room(world, request) for world in request.worlds
        )
        if request.method in RELAYS and is_passed_on:
            self.seen["refused by a handler"] += 1
            request.is_refused_by_handler = True

    def undecided(self, request):
        """A page was told that a guard cannot be checked now. That is no verdict, so a live query
        still owes one."""
        self.seen["query undecided"] += 1
        require(request.kind in ("query", "live", "access"), "a command got no verdict", request)
        could_write = request.sent_s >= self._writable_since_s
        require(not could_write, "a query got no verdict from a leader that can write", request)
        request.outcome = UNDECIDED

    def turned_away(self, request):
        """A request got 401 or 503, which say that it has not run."""
        require(not self.has_run(request), "a command that ran is reported as refused", request)
        request.outcome = REFUSED

    def _check_answer(self, request):
        """An answer needs permission at a time when it was true."""
        text, _, caller = request.outcome.partition(" for ")
        since_s = request.sent_s
        if text in self.log.ran:
            since_s = max(since_s, self.log.ran[text].time_s)
            is_own = request.method != "mine" or caller == request.login.caller
            is_right = is_own and self.commands[text].room == request.room
            require(is_right, "a query got another's answer", request)
        allows = _finds_missing if text == MISSING else _allows
        is_allowed = any(allows(world, request) for world in self.worlds_since(since_s))
        require(is_allowed, "a forbidden query was answered", request)

    def current_answer(self, request):
        """What a live query must show once nothing changes."""
        if request.kind == "access":
            return "" if _allows(self.world, request) else REFUSED
        last = self.log.last.get(request.room, MISSING)
        if last == MISSING:
            return MISSING if _finds_missing(self.world, request) else REFUSED
        if not _allows(self.world, request):
            return REFUSED
        return f"{last} for {request.login.caller}" if request.method == "mine" else last

    # Events

    def subscribed(self, subscription, *, is_accepted):
        if is_accepted and subscription.is_confirmed:
            return
        self.seen[f"subscription {'accepted' if is_accepted else REFUSED}"] += 1
        worlds = self.worlds_since(subscription.sent_s)
        verdicts = [_accepts(world, subscription) for world in worlds]
        problem = f"a subscription was wrongly {'accepted' if is_accepted else REFUSED}"
        require(is_accepted in verdicts, problem, subscription)
        subscription.confirmed_s = self.now_s
        if subscription.first is None:
            self.read_ledger()
            subscription.first = 0 if subscription.has_history else len(self.log.ran)

    def received(self, subscription, text):
        self.read_ledger()
        require(text in self.log.ran, f"{text} is not in the log", subscription)
        require(text not in subscription.received, f"{text} came twice", subscription)
        subscription.received.add(text)
        ran = self.log.ran[text]
        self.seen[f"{ran.event.kind} event"] += 1
        worlds = self.worlds_since(max(subscription.sent_s, ran.time_s))
        if self._may_be_new(subscription, text):
            worlds.append(ran.world)
        is_allowed = any(_delivers(world, subscription, ran.event) for world in worlds)
        require(is_allowed, "a forbidden event was delivered", (text, ran.event, subscription))

    def _may_be_new(self, subscription, text):
        """Exception: an event that is on its way to the web server is new to those who subscribe there."""
        if subscription.is_direct or self.log.ran[text].event.kind != "listed":
            return False
        return subscription.sent_s < self.commands[text].completed_s + FEED_LAG_S

    def told_of_gap(self, subscription):
        """A gap ends with the last event that no rule in force can judge."""
        self.read_ledger()
        self.seen["gap"] += 1
        worlds = self.worlds_since(subscription.sent_s)
        for count, ran in enumerate(self.log.ran.values(), 1):
            is_of_class = ran.event and ran.event.room.cls == subscription.room.cls
            if is_of_class and any(world.is_lost(ran.event) for world in worlds):
                subscription.first = max(subscription.first, count)

    def awaited_by(self, subscription):
        """Yield what the web server still owes a subscription."""
        if not subscription.is_confirmed:
            yield subscription
            return
        for text, ran in list(self.log.ran.items())[subscription.first :]:
            if text in subscription.received or not _is_about(subscription, ran.event):
                continue
            worlds = self.worlds_since(max(subscription.created_s, ran.time_s))
            if ran.event.kind == "listed" and self._was_open(subscription, ran.time_s):
                worlds = [ran.world]  # Even if the same command has removed the reader.
            if all(_delivers(world, subscription, ran.event) for world in worlds):
                yield text, ran.event, subscription

    def _was_open(self, subscription, time_s):
        """Exception: an outage is noticed late, so one that begins just before it is new until it ends."""
        since_s = subscription.confirmed_s
        if max(since_s, self.calm_since_s) < time_s:
            return True
        return any(
            max(since_s, begin_s) + RELEASE_S <= min(end_s, time_s) for begin_s, end_s in self.calms
        )


def _allows(world, request):
    login, room = request.login, request.room
    if request.method == "Said":
        return world.may_subscribe(login.caller, room) and world.is_in_audience(login.caller, room)
    return world.may_call(login, room, request.method) and _has_room(world, request)


def _finds_missing(world, request):
    return world.may_find_missing(request.login, request.room, request.method)


def _has_room(world, request):
    return world.has_room(request.login.caller, request.room, request.method, request.kind)


def _accepts(world, subscription):
    return subscription.is_direct or world.may_subscribe(subscription.caller, subscription.room)


def _is_about(subscription, event):
    return event is not None and subscription.room in (event.room, (event.room.cls, None))


def _delivers(world, subscription, event):
    return (
        _is_about(subscription, event)
        and _accepts(world, subscription)
        and not (subscription.is_direct and event.kind == "current")
        and world.may_receive(subscription.caller, event)
    )
