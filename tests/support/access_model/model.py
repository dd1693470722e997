"""Who may do and see what. This file is the whole model, and uses nothing of leftfold.

Every verdict is a function of the present `World`. What was stored earlier, such as an event's
audience, can only narrow it. Each exception to that is marked as one.
"""

from math import inf
from typing import NamedTuple

from attrs import define, evolve, frozen

GUEST = ""
OPEN_RULES = (None, "anyone", "users")
FUNCTIONS = ("members", "staff", "shift", "caller", "others", "sender_too", "from_staff")
"""These rules list their callers, and so does "owner". "shift" names the members by day, and the staff
by night. "caller" and "others" admit the members too, but an event goes only to its sender, or to all
the other members. With "sender_too" it goes to its sender and the members, and with "from_staff" to
the members, if one of the staff has sent it."""
STRANGER = "a stranger"
QUERIES = ("read", "mine", "peek")
RELAYS = {"relay": "say", "peek": "read", "quote": "read"}
"""These methods are open to anyone, and each makes a nested call of another. `quote` is a command."""
GIVEAWAYS = (
    *("actor in a reply", "actor in an event", "actor in a rejection"),
    *("secret in a reply", "secret in an event", "keyword", "function"),
)
"""What no guard can offer: an actor's fields, a `SecretStr`, a keyword that is taken for a user's name,
and an event that a function emits without `to=`."""
UNTYPED_VALUES = (
    "plain data",
    "a record",
    "a record deep inside",
    "an actor",
    "a model",
    "a secret",
)
MODELS = (
    "the declared model",
    "a subclass",
    "a subclass with extra fields",
    "a dict with more keys",
)
"""What a handler may try to send where `Any` is declared, and where a pydantic model is."""
PASSWORD_LENGTH_MIN = 12

# How soon a change takes effect. A change of members does so at once.
RECHECK_S = 0.4
"""A revoked login ends its open connections within this time, plus that of the check itself."""
RELEASE_S = 0.3
"""A web server that reaches the cluster knows of a release, or of a shortage, within this time."""
FEED_LAG_S = 0.001
"""An event reaches the web server at most this long after its command's reply reaches the back end."""
READ_LAG_S = 0.1
"""A read sees a time that is at most this old."""
STALL_S = 0.2
"""No check of access delays a command by more, unless a single guard takes that long."""

TIMERS_MAX, GUEST_TIMERS_MAX = 8, 4
"""The rest is the users' reserve."""

ACTORS_MAX = 8
"""A caller's quota. No history is long enough for it to grow back."""
REPORT_S = 0.3
"""A web server learns within this time which actors a handler has created."""


class Room(NamedTuple):
    """An actor. In a subscription to all actors of a class, the key is None."""

    cls: str
    key: str | None


@frozen
class Rules:
    """What a build declares for one class."""

    allow: str | None
    methods: dict[str, str | None]
    """The `allow=` of each method."""
    audience: str | None
    """What its @audience method returns, or "current" for that option."""
    needs_key: bool | None
    leaves: bool
    """Whether the method `leave` has `leaves=True`."""
    exposed: frozenset[str]
    """The methods and events with `web=True`."""
    only_in_own_app: frozenset[str] = frozenset()
    """What a web server with an App of its own exposes, although the build does not."""
    closed_to_guests: frozenset[str] = frozenset()
    """Those of them for which that App needs a login."""
    style: int = 0
    """Chooses among equivalent ways to write the class, so no verdict depends on it."""
    event: str | None = None
    """The event's own `allow=`."""
    relays: str = "guarded"
    """Whom the handlers of RELAYS admit. "guarded" is `guarded=True`, which the call of a query
    may leave out, and "open" is `guarded=False`. With "members", they also raise `Forbidden` for all
    others, after the nested call."""
    names_usual_audience: bool = False
    """Whether the event is emitted with `to=UsualAudience`, instead of without `to=`."""
    giveaways: frozenset[str] = frozenset()
    """Those of GIVEAWAYS that the class's code has."""

    @property
    def reads_time(self):
        return "shift" in (self.allow, self.audience, self.event, *self.methods.values())

    def for_method(self, method):
        return "anyone" if method in RELAYS else self.methods.get(method) or self.allow

    def for_handler(self, method):
        """The rule that a method's handler applies itself, if any."""
        if method not in RELAYS or self.relays == "open":
            return None
        return self.for_method(RELAYS[method]) if self.relays == "guarded" else "members"

    @property
    def for_events(self):
        """The most specific rule applies."""
        return self.event or (self.allow if self.audience in (None, "current") else self.audience)

    @property
    def knows_sender(self):
        """An @audience method always runs for the sender. A guard checks a reader as its caller."""
        return self.event is None and self.audience not in (None, "current")

    @property
    def is_current(self):
        """Only a function can be asked again, so other rules ignore that option."""
        return self.audience == "current" and self.for_events in FUNCTIONS

    def for_message(self, name):
        return self.for_events if name == "Said" else self.for_method(name)

    @property
    def needs_receivers(self):
        """Whether a method has a guard that may be tighter than the class's, which its event has."""
        if self.event or self.knows_sender or self.allow is None:
            return False
        wider = {None, "anyone"}
        if self.allow != "anyone":
            wider |= {"users", "owner"} if self.allow == "owner" else {"users"}
        return any(self.methods.get(method) not in wider for method in ("say", "leave"))

    def refusals(self):
        """A build is refused unless a guard offers all that it exposes. This says what is missing."""
        missing = {name for name in self.exposed if self.for_message(name) is None}
        if "Said" in self.exposed:
            if self.for_events in OPEN_RULES and self.needs_key is None:
                missing.add("needs_key")
            if self.needs_receivers and not self.names_usual_audience:
                missing.add("to")
        return missing | (self.giveaways - self._harmless_giveaways())

    def _harmless_giveaways(self):
        """A rejection never is, since a nested call can pass it on to any web method."""
        harmless = set()
        if "read" not in self.exposed:
            harmless.add("actor in a reply")
        if "Said" not in self.exposed:
            harmless |= {"actor in an event", "function"}
        if self.event:
            harmless.add("function")
        return harmless

    def served_with(self, own, listed):
        """These rules at a web server with an App of its own. `web=True` counts only in both. What
        that App lists is exposed too, but to no kind of caller that its own rules refuse."""
        for_some = {name for name in listed if own.for_message(name) not in OPEN_RULES}
        for_all = {name for name in listed if self.for_message(name) in OPEN_RULES}
        for_users = {name for name in listed if own.for_message(name) == "users"}
        unguarded = {name for name in listed if self.for_message(name) is None}
        added = listed - self.exposed - unguarded - (for_some & for_all)
        return evolve(
            self,
            needs_key=self.needs_key or ("Said" in added and own.needs_key),
            exposed=(self.exposed & (own.exposed | listed)) | added,
            only_in_own_app=added,
            closed_to_guests=added & for_users & for_all,
        )


@define(eq=False)
class Login:
    secret: str
    caller: str
    may_write: bool
    expires_s: float = inf
    revoked_s: float = inf
    remembered_s: float = 0

    def is_valid(self, now_s):
        return now_s < min(self.expires_s, self.revoked_s)

    def may_be_accepted(self, now_s):
        """Exception: `remember_login` delays a revocation by its time, but never an expiry."""
        return now_s < min(self.expires_s, self.revoked_s + self.remembered_s)

    def connections_end_s(self, check_s):
        """A check may have just begun when the login is revoked."""
        accepted_s = self.revoked_s + self.remembered_s + check_s
        return min(self.expires_s, accepted_s + RECHECK_S + check_s)


@frozen
class Event:
    room: Room
    kind: str
    """"addressed" with `to=`, "listed" by its class, "current" by that option, or "public"."""
    names: frozenset[str] = frozenset()
    life: int = 0
    """How often its room had been dissolved before."""
    sender: str | None = None
    """None unless an @audience method has named its audience."""


@frozen
class World:
    """All that a verdict depends on."""

    rules: dict[str, Rules]
    members: dict[Room, frozenset[str]]
    staff: frozenset[str]
    is_short: bool = False
    """Whether only the users' reserve is left of a shared limit."""
    dissolved: tuple[Room, ...] = ()
    """A room appears once for each of its deletions."""
    is_night: bool = False

    def at_night(self, is_night=True):
        return evolve(self, is_night=is_night)

    def _listed(self, rule, room):
        if rule == "owner":
            return frozenset([room.key])
        if rule == "staff" or (rule == "shift" and self.is_night):
            return self.staff
        return self.members.get(room, frozenset())

    def _admits(self, rule, room, caller):
        if rule in OPEN_RULES:
            return caller != GUEST or rule != "users"
        return caller in self._listed(rule, room)

    def has_same_actor(self, other, room):
        """Access to a deleted actor is no access to the next one with its key."""
        return self.dissolved.count(room) == other.dissolved.count(room)

    # Commands and queries

    def may_send(self, login, room, method):
        """Whether the web server passes a request on. If not, the log never holds it."""
        rules = self.rules[room.cls]
        if method not in rules.exposed or not (login.may_write or method in QUERIES):
            return False
        if login.caller == GUEST and method in rules.closed_to_guests:
            return False
        return login.caller != GUEST or self._admits(rules.for_method(method), room, GUEST)

    def has_room(self, caller, room, method, kind):
        """Whatever guests have done, users have room. During a shortage, a guest may only read.
        Exception: a guest may still leave. A will might run during a later shortage, so a guest's
        will may do nothing else."""
        if caller != GUEST or kind in ("query", "live", "access"):
            return True
        is_marked = method == "leave" and self.rules[room.cls].leaves
        if kind == "command":
            return is_marked or not self.is_short
        return is_marked and not self.is_short

    def may_run(self, caller, room, method):
        """Whether a replica runs it."""
        rules = self.rules[room.cls]
        checks = rules.for_method(method), rules.for_handler(method)
        return all(self._admits(rule or "anyone", room, caller) for rule in checks)

    def may_run_from_web(self, caller, room, method):
        """The build that runs a command must expose it, whatever the web server knew."""
        return method in self.rules[room.cls].exposed and self.may_run(caller, room, method)

    def may_call(self, login, room, method):
        """Exception: a command that has run repeats its outcome to a valid login of its sender."""
        return self.may_send(login, room, method) and self.may_run(login.caller, room, method)

    def may_find_missing(self, login, room, method):
        """Exception: only a method's own guard hides that an actor is missing."""
        is_relay = method in RELAYS
        return (
            self.may_send(login, room, method) if is_relay else self.may_call(login, room, method)
        )

    def may_run_will(self, caller, room, method, *, was_present):
        """Exception: a will outlives its login and its web server, so only the replica judges it.
        Exception: a user whom the guard once admitted to a presence may still leave."""
        may_leave = was_present and self.is_for_leaving(room, method)
        return may_leave or self.may_run(caller, room, method)

    def is_for_leaving(self, room, method):
        return method == "leave" and self.rules[room.cls].leaves

    def offers_will(self, room, method):
        """A will runs only under a build that exposes its method, or declares it harmless."""
        return method in self.rules[room.cls].exposed or self.is_for_leaving(room, method)

    def keeps_open_will(self, room, method):
        """No release cancels a will for which this is true before and after it."""
        is_open = self.rules[room.cls].for_method(method) in OPEN_RULES
        return is_open and self.is_for_leaving(room, method)

    def justifies_will(self, caller, room, method, later):
        """A will runs in a later world only if this has been true at some time since it was sent."""
        is_guarded = self.rules[room.cls].for_method(method) not in OPEN_RULES
        if is_guarded and not self.has_same_actor(later, room):
            return False
        is_kept = not self.may_cancel_will(room, method) and self.may_run(caller, room, method)
        return is_kept or self.may_run_from_web(caller, room, method)

    def may_cancel_will(self, room, method):
        """A release may cancel the wills of a method that it withdraws, unless it is for leaving and
        still has a guard."""
        rules = self.rules[room.cls]
        is_marked = method == "leave" and rules.leaves
        is_kept = is_marked and rules.for_method(method) not in OPEN_RULES
        return method not in rules.exposed - rules.only_in_own_app and not is_kept

    # Events

    def emit(self, room, to, sender):
        rules = self.rules[room.cls]
        if to is not None:
            return Event(room, "addressed", frozenset(to))
        if rules.is_current:
            return Event(room, "current", life=self.dissolved.count(room))
        if rules.for_events in OPEN_RULES:
            return Event(room, "public")
        stored_sender = sender if rules.knows_sender else None
        return Event(room, "listed", self._audience(room, sender), sender=stored_sender)

    def _audience(self, room, sender):
        rule = self.rules[room.cls].for_events
        names = self._listed(rule, room)
        by_sender = {
            "caller": names & {sender},
            "others": names - {sender},
            "sender_too": (names | {sender}) - {GUEST},
            "from_staff": names if sender in self.staff else frozenset(),
        }
        return by_sender.get(rule, names)

    def may_subscribe(self, caller, room):
        """Where a rule lists the callers, anyone may subscribe, and wait to be listed."""
        rules = self.rules[room.cls]
        if "Said" not in rules.exposed:
            return False
        if caller == GUEST and "Said" in rules.closed_to_guests:
            return False
        if room.key is None and (rules.needs_key or rules.is_current):
            return False
        return rules.for_events not in OPEN_RULES or self.is_in_audience(caller, room)

    def is_in_audience(self, caller, room, sender=None):
        """Exception: the reader stands in for a sender who is unknown, or has no audience any more.
        A stranger does too, for an unknown one."""
        rules = self.rules[room.cls]
        if not rules.knows_sender:
            return self._admits(rules.for_events, room, caller)
        if sender is None:
            return caller in self._audience(room, caller) | self._audience(room, STRANGER)
        return caller in (self._audience(room, sender) or self._audience(room, caller))

    def is_lost(self, event):
        """Nobody can tell whom a function would have listed when the event was still public."""
        rules = self.rules[event.room.cls]
        return event.kind == "public" and rules.for_events in FUNCTIONS

    def may_receive(self, caller, event):
        """This is asked when an event is emitted, or for history when its reader subscribes."""
        if event.kind == "addressed":  # Exception: a removed member must learn of the removal.
            return caller in event.names
        if event.kind == "listed" and caller not in event.names:
            return False
        if event.kind == "current" and self.rules[event.room.cls].for_events not in FUNCTIONS:
            return False  # It has no names, and must not become public with its class.
        if event.kind == "current" and event.life != self.dissolved.count(event.room):
            return False  # Its audience has ended with its actor, whoever has the key now.
        return self.is_in_audience(caller, event.room, event.sender) and not self.is_lost(event)


@frozen
class Burst:
    """Commands that one caller sends at once, and the actors that they create."""

    sent: int
    addressed: int
    """The new actors to which the commands were sent."""
    nested: int
    """The new actors that their handlers have called."""
    is_during_outage: bool = False
    has_page: bool = False
    """Whether a page may have sent some of them."""
    is_admitted_on_the_way: bool = False
    """Whether their guard has begun to allow the caller while they were under way."""


@define
class ActorQuota:
    """One caller's usage of one web server. Its bursts are at least REPORT_S apart."""

    is_guest: bool
    charged_min: int = 0
    charged_max: int = 0
    """A command that was lost in an outage may or may not have been charged."""
    addressed: int = 0
    addressed_min: int = 0
    """Those of them that have certainly been charged."""
    has_nested: bool = False
    """Whether the web server must know that a handler creates actors for this caller."""

    @property
    def may_be_used_up(self):
        """Until then, the quota refuses nothing."""
        return self.charged_max >= ACTORS_MAX

    def allows(self, burst):
        left = max(0, ACTORS_MAX - self.charged_min)
        if burst.addressed and self.addressed_min > ACTORS_MAX:  # Their method has overdrawn it.
            return False
        if burst.is_admitted_on_the_way:  # Exception: they are charged afterwards.
            return True
        if burst.is_during_outage and burst.has_page:  # Exception: a page cannot wait long.
            return burst.addressed <= max(0, 2 * ACTORS_MAX - self.addressed)
        if burst.nested and self.has_nested and not left:
            return False
        return burst.addressed <= left  # Exception: what handlers create is charged afterwards.

    def add(self, burst):
        nested = 0 if self.is_guest else burst.nested  # Exception: the cluster knows no guests.
        self.charged_max += burst.sent if burst.is_during_outage else burst.addressed + nested
        self.addressed += burst.addressed
        if not (burst.is_during_outage and burst.has_page):
            self.addressed_min += burst.addressed
            self.charged_min += burst.addressed + nested
            self.has_nested |= nested > 0


def is_named(receivers_or_caller):
    """None is often a lookup that found nobody, so it is an error, and never a wider default."""
    return receivers_or_caller is not None


def may_be_sent(value):
    """Pages get only the fields of a declared class. Under `Any` there is none to cut a value down to."""
    return value == "plain data" or value in MODELS


def may_post(*, is_from_browser, has_key):
    """A browser may repeat a command without telling its page."""
    return has_key or not is_from_browser


def may_affect_session(caller, owner):
    """Whether a caller can use, occupy or close a page's session, or get what is sent to it. Knowing
    its id makes no difference, even before it is open."""
    return caller == owner


def may_run_on_retry(*, has_reached_handler):
    """Whether a refused command may run when it is sent again with its idempotency key."""
    return not has_reached_handler


def may_run_after_restore(addressed_s, restored_s):
    """A command is meant for one cluster. In the next, its key may refer to another actor.
    Exception: until a page is first welcomed, its commands are meant for whichever cluster it reaches."""
    return addressed_s >= restored_s


def client_address(peer, forwarded_for, trusted_proxies):
    """Each trusted proxy vouches for the one address that it has added."""
    hops = [*forwarded_for, peer]
    while len(hops) > 1 and hops[-1] in trusted_proxies:
        hops.pop()
    return hops[-1]
