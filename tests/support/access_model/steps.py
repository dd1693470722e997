"""The steps that a history draws from. Traffic does not wait for its outcome, so it races the changes
that follow, and each change has more of it in the middle."""

from math import inf

from attrs import evolve
from simulated_cluster import MS, SECOND

from . import departures, forgeries, founders, hidden_values, silences, slips
from .http_clients import Call, EventSource
from .judge import WILLS, require
from .model import (
    FUNCTIONS,
    GUEST,
    GUEST_TIMERS_MAX,
    QUERIES,
    RECHECK_S,
    RELEASE_S,
    STALL_S,
    TIMERS_MAX,
    Room,
)
from .pages import TRANSIT_S, Page
from .stage import INBOXES, NO_ACTOR, ROOMS, USERS
from .subscribers import Subscriber

TRAFFIC, CHANGES = {}, {}
"""The weight and the condition of each step."""
FAVORED_WEIGHT = 200


def step(table, weight, when=lambda stage: True):
    """A step whose condition is rare needs a large weight, so that it takes its chance."""

    def add(function):
        table[function] = weight, when
        return function

    return add


def take_step(stage, table, favored=()):
    """`favored` makes some steps far more likely."""
    weights = [
        (FAVORED_WEIGHT if function in favored else weight) if when(stage) else 0
        for function, (weight, when) in table.items()
    ]
    (function,) = stage.rng.choices(list(table), weights)
    if table is CHANGES:
        stage.note(function.__name__)
    function(stage)


def traffic(stage, count):
    for _ in range(count):
        take_step(stage, TRAFFIC)
        if stage.rng.random() < 0.3:
            stage.cluster.run(stage.rng.uniform(0, 0.002))


def some_users(stage):
    return [user for user in USERS if stage.rng.random() < 0.6]


def _visitor(stage):
    """One whose login has ended usually logs in again."""
    visitor = stage.rng.choice(stage.visitors)
    login = visitor.login
    if not login.is_valid(stage.cluster.now_s) and stage.rng.random() < 0.6:
        visitor.login = stage.logins.log_in(login.caller, may_write=login.may_write)
    return visitor


def _page(stage):
    visitor = _visitor(stage)
    pages = [page for page in stage.pages if page.visitor is visitor]
    if not pages or stage.rng.random() < 0.05:
        stage.pages.append(Page(stage, visitor, stage.new_session()))
        return stage.pages[-1]
    page = stage.rng.choice(pages)
    if page.is_closed:
        page.connect()
    return page


def _settled_page(stage):
    page = _page(stage)
    stage.settle()
    return page


def _room(stage):
    return stage.rng.choice(ROOMS)


def _topic(stage):
    room = stage.rng.choice(INBOXES) if stage.rng.random() < 0.1 else _room(stage)
    return Room(room.cls, None) if stage.rng.random() < 0.3 else room


def _receivers(stage):
    return some_users(stage) if stage.rng.random() < 0.2 else None


def _command(stage):
    (method,) = stage.rng.choices(("say", "relay", "quote", "manage"), (15, 4, 3, 1))
    return method


def _from_page(stage, kind, method, **fields):
    page = _page(stage)
    stage.note(f"{page!s:.9} sends {page.request(kind, _room(stage), method, **fields)}")


def _call(stage, kind, method, room=None, **fields):
    """Users choose the same idempotency keys as each other, and guests unique ones."""
    visitor = _visitor(stage)
    request = stage.judge.request(kind, visitor.login, room or _room(stage), method, **fields)
    key = None
    if kind == "command" and stage.rng.random() < 0.7:
        visitor.keys_used += 1
        key = request.text if visitor.login.caller == GUEST else f"key-{visitor.keys_used}"
    stage.calls.append(Call(stage, visitor, request, key))
    stage.note(stage.calls[-1])
    return stage.calls[-1]


# Traffic


@step(TRAFFIC, 5)
def page_command(stage):
    _from_page(stage, "command", _command(stage), to=_receivers(stage))


@step(TRAFFIC, 4)
def page_query(stage):
    _from_page(stage, stage.rng.choice(("query", "live")), stage.rng.choice(QUERIES))


@step(TRAFFIC, 1)
def follow_access(stage):
    _from_page(stage, "access", stage.rng.choice(("say", "Said")))


@step(TRAFFIC, 2)
def register_will(stage):
    page, room, method = _page(stage), _room(stage), stage.rng.choice(("say", "leave", "leave"))
    name = page.login.caller, room, method
    if name not in stage.wills:
        stage.wills[name] = page.request(stage.rng.choice(WILLS), room, method)
        stage.note(f"{page!s:.9} sends {stage.wills[name]}")


@step(TRAFFIC, 5)
def subscribe(stage, room=None):
    page = _page(stage)
    subscription = page.subscribe(room or _topic(stage), has_history=stage.rng.random() < 0.7)
    stage.note(f"{page!s:.9} sends {subscription}")


@step(TRAFFIC, 1)
def repeat_commands(stage):
    page = _page(stage)
    stage.note(f"{page} repeats its commands")
    page.repeat_commands()


@step(TRAFFIC, 3)
def http_command(stage):
    _call(stage, "command", _command(stage), to=_receivers(stage)).send()


@step(TRAFFIC, 1)
def http_query(stage):
    _call(stage, "query", stage.rng.choice(QUERIES)).send()


@step(TRAFFIC, 1.5)
def call_function(stage):
    kind = stage.rng.choice(("command", "query", "live"))
    method = "say" if kind == "command" else "read"
    if kind != "live" and stage.rng.random() < 0.5:
        _call(stage, kind, method, NO_ACTOR).send()
    else:
        page = _page(stage)
        stage.note(f"{page!s:.9} sends {page.request(kind, NO_ACTOR, method)}")


def _can_be_repeated(call):
    """A guest's key is tied to its token."""
    is_same_sender = call.login.caller or call.login is call.visitor.login
    return call.key and call.is_closed and is_same_sender


@step(TRAFFIC, 2)
def repeat_http_commands(stage, count=1):
    calls = [*filter(_can_be_repeated, stage.calls)]
    for call in stage.rng.sample(calls, min(count, len(calls))):
        stage.note(f"again: {call}")
        call.send()


@step(TRAFFIC, 2)
def open_stream(stage):
    has_history = stage.rng.random() < 0.7
    stage.streams.append(
        EventSource(stage, _visitor(stage), _topic(stage), has_history=has_history)
    )
    stage.note(stage.streams[-1])


@step(TRAFFIC, 1)
def subscribe_at_replica(stage):
    stage.streams.append(Subscriber(stage, stage.rng.choice(USERS), _topic(stage)))
    stage.note(stage.streams[-1].subscription)


# Members


def announce(stage):
    """Give every open subscription and live query something to leak."""
    for room in ROOMS:
        stage.manage(room, "manage")
    stage.manage(stage.rng.choice(INBOXES), "deliver")


def _subscribe_users(stage, room):
    for visitor in stage.visitors:
        if visitor.login.caller != GUEST:
            stage.streams.append(EventSource(stage, visitor, room, has_history=True))
    stage.settle()


@step(CHANGES, 12)
def change_members(stage):
    room = _room(stage)
    stage.manage(room, "manage", names=some_users(stage), to=_receivers(stage))
    stage.manage(room, "manage")
    subscribe(stage, room)


@step(CHANGES, 4)
def change_staff(stage):
    stage.manage(None, "appoint", names=some_users(stage))
    announce(stage)


@step(CHANGES, 1)
def grow_team(stage):
    """It shrinks again, since a release may go back to storing the names with each event."""
    room = _room(stage)
    if stage.judge.world.rules[room.cls].is_current:
        stage.judge.seen["large team"] += 1
        stage.manage(room, "manage", names=some_users(stage), crowd=10_000)
        stage.manage(room, "manage")
        stage.settle()
        stage.manage(room, "manage", names=some_users(stage))


@step(CHANGES, 2)
def dissolve(stage):
    stage.manage(_room(stage), "dissolve")


def _rooms_with_current_audience(stage):
    return [room for room in ROOMS if stage.judge.world.rules[room.cls].is_current]


@step(CHANGES, 6, when=_rooms_with_current_audience)
def reuse_key(stage):
    room = stage.rng.choice(_rooms_with_current_audience(stage))
    stage.manage(room, "dissolve")
    stage.manage(room, "manage", names=some_users(stage))
    for _ in range(4):
        subscribe(stage, room)


@step(CHANGES, 6)
def remove_present_user(stage):
    departures.remove_present_user(stage)


@step(CHANGES, 3)
def talk_and_catch_up(stage):
    """The events come from users, whom an audience may treat differently from the back end."""
    room = _room(stage)
    stage.manage(room, "manage", names=list(USERS))
    for _ in range(3):
        _call(stage, "command", "say", room).send()
    stage.settle()
    stage.manage(room, "manage", names=some_users(stage))
    _subscribe_users(stage, room)


@step(CHANGES, 3)
def admit_after_a_refusal(stage):
    """The commands that a handler has refused are sent again, once it would admit them."""
    room = _room(stage)
    stage.manage(room, "manage", names=[])
    stage.manage(None, "appoint", names=[])
    calls = [_call(stage, "command", "relay", room) for _ in range(3)]
    for call in calls:
        call.send()
    stage.settle()
    stage.manage(room, "manage", names=list(USERS))
    stage.manage(None, "appoint", names=list(USERS))
    for call in filter(_can_be_repeated, calls):
        call.send()


@step(CHANGES, 2)
def resume_with_slow_guards(stage):
    """A former member's subscription has to ask many actors, of which none admits them."""
    user = stage.rng.choice(USERS)
    stage.manage(None, "appoint", names=[user])
    for number in range(10):
        stage.manage(Room("Inbox", f"inbox-{number}"), "deliver")
    _subscribe_users(stage, Room("Inbox", None))
    stage.manage(None, "appoint", names=[other for other in some_users(stage) if other != user])
    stage.settle()
    stage.manage(None, "slow_down", guard_ns=int(STALL_S / 4 * SECOND))
    stage.streams.append(Subscriber(stage, user, Room("Inbox", None)))
    stage.cluster.run(TRANSIT_S)
    began_s = stage.cluster.now_s
    stage.manage(None, "slow_down", guard_ns=0)
    waited_s = stage.cluster.now_s - began_s
    require(waited_s < STALL_S, "a check of access has stalled a command", waited_s)


# The clock


@step(CHANGES, 10, when=silences.rooms_with_shifts)
def change_shift_in_silence(stage):
    silences.change_shift_in_silence(stage)


@step(CHANGES, 4, when=silences.rooms_with_shifts)
def change_shift_on_full_disk(stage):
    silences.change_shift_on_full_disk(stage)


# Logins


@step(CHANGES, 3)
def log_out_present_user(stage):
    departures.log_out_present_user(stage)


@step(CHANGES, 4)
def revoke(stage):
    """The page may renew its token faster than the login service answers."""
    page = _settled_page(stage)
    login = page.login
    login.revoked_s = min(login.revoked_s, stage.cluster.now_s)
    stage.note(f"{login} is revoked")
    keeps_renewing = stage.rng.random() < 0.8
    traffic(stage, 2)
    while stage.cluster.now_s <= login.connections_end_s(stage.logins.check_s) + TRANSIT_S:
        if keeps_renewing and page.login is login:
            page.renew(login)
        stage.cluster.run(0.008)
    stage.settle()


@step(CHANGES, 10, when=lambda stage: stage.logins.remembered_s)
def end_remembered_login(stage):
    """Its holder keeps using it, for longer than it may be remembered."""
    visitor, remembered_s = stage.rng.choice(stage.visitors), stage.logins.remembered_s
    login = visitor.login = stage.logins.log_in(visitor.login.caller)
    end_s = stage.cluster.now_s + remembered_s / 2
    if stage.rng.random() < 0.5:
        login.revoked_s = end_s
    else:
        login.expires_s = end_s
    for _ in range(8):
        request = stage.judge.request("query", login, _room(stage), "read")
        stage.calls.append(Call(stage, visitor, request))
        stage.calls[-1].send()
        stage.cluster.run(remembered_s / 4)


@step(CHANGES, 1)
def revoke_during_upload(stage):
    call = _call(stage, "command", "say")
    call.send(holds_body=True)
    stage.cluster.run(stage.logins.check_s + TRANSIT_S)
    call.login.revoked_s = min(call.login.revoked_s, stage.cluster.now_s)
    call.finish_upload()


@step(CHANGES, 2)
def renew(stage):
    """The new token keeps the connection open, although the old one is then revoked."""
    page = _settled_page(stage)
    former = page.login
    check_s = 2 * stage.logins.check_s + TRANSIT_S
    if not stage.logins.uses_cookies and former.is_valid(stage.cluster.now_s + check_s):
        page.login = page.visitor.login = stage.logins.log_in(former.caller)
        page.renew(page.login)
        stage.cluster.run(check_s)
        former.revoked_s = stage.cluster.now_s


@step(CHANGES, 2)
def renew_as_another(stage):
    """A connection never changes its caller or its role."""
    page = _settled_page(stage)
    if not page.is_welcome:
        return
    caller = stage.rng.choice([name for name in (*USERS, GUEST) if name != page.login.caller])
    page.may_be_dropped = True
    page.renew(stage.logins.log_in(caller, may_write=not page.login.may_write))
    end_ns = int((stage.cluster.now_s + 2 * stage.logins.check_s + TRANSIT_S) * SECOND)
    has_ended = stage.cluster.loop.run(end_ns, lambda: not page.is_welcome)
    require(has_ended, "a connection went on with another's token", page)


@step(CHANGES, 1.5)
def fail_login_service(stage):
    """No connection survives a check that has no verdict."""
    with stage.disruption():
        stage.logins.is_down = True
        traffic(stage, 3)
        logins = stage.logins
        stage.cluster.run(logins.remembered_s + RECHECK_S + logins.check_s + TRANSIT_S)
        survivors = [page for page in stage.pages if page.is_welcome]
        require(not survivors, "a connection has outlived a failed check", survivors)
        stage.logins.is_down = False


# Connections


@step(CHANGES, 3)
def lose_connection(stage):
    """The page misses a reply and some events, and returns whenever it is next used."""
    page = _settled_page(stage)
    page.is_deaf = True
    stage.note(f"{page!s:.9} goes offline after {page.request('command', _room(stage), 'say')}")
    announce(stage)
    page.close()
    change_members(stage)


@step(CHANGES, 1.5)
def break_link(stage):
    """The web server misses a change of members."""
    with stage.disruption():
        for end in stage.cluster[1].generation.gateway.clients.values():
            end.reset()
        change_members(stage)
        traffic(stage, 3)
        stage.wait_for_web_server()


@step(CHANGES, 3)
def remove_during_outage(stage):
    """The web server has to fetch the last event for its readers, some of whom subscribe too late."""
    room, replica = _room(stage), stage.cluster[1]
    stage.manage(room, "manage", names=list(USERS))
    _subscribe_users(stage, room)
    stage.cluster.run(RELEASE_S + TRANSIT_S)

    def fail():
        for end in [*replica.generation.gateway.clients.values()]:
            end.reset()
        replica.resume()

    with stage.disruption():
        replica.pause("journal")
        stage.cluster.loop.call_later(TRANSIT_S, fail)
        stage.manage(room, "manage", names=some_users(stage))
        for _ in range(3):
            subscribe(stage, room)
        stage.wait_for_web_server()


@step(CHANGES, 3)
def reuse_session(stage):
    page = _page(stage)
    page.request("command", _room(stage), "say")
    stage.settle()
    page.close()
    forgeries.reuse_session(stage, page)


@step(CHANGES, 2)
def anticipate_session(stage):
    forgeries.anticipate_session(stage, _visitor(stage))


@step(CHANGES, 2)
def guess_idempotency_key(stage):
    call = _call(stage, "command", "say")
    if call.key and call.visitor.login.caller != GUEST:
        forgeries.occupy_key(stage, call)
    call.send()


@step(CHANGES, 2)
def forge_frames(stage):
    forgeries.forge_frames(stage, _settled_page(stage))


@step(CHANGES, 0.5)
def overload(stage):
    """Requests wait in the web server and at the leader while access changes."""
    with stage.disruption():
        for _ in range(12):
            _from_page(stage, "command", "say", cost_ns=200 * MS)
            _call(stage, "command", "say", cost_ns=200 * MS).send()
            traffic(stage, 1)
            stage.cluster.run(0.1)
        login = _visitor(stage).login
        login.revoked_s = min(login.revoked_s, stage.cluster.now_s)
        change_members(stage)


# The operator


def _use_what_is_held(stage):
    announce(stage)
    repeat_commands(stage)
    repeat_http_commands(stage, 10)


@step(CHANGES, 5)
def release(stage):
    if stage.unreleased:
        for _ in range(6):
            register_will(stage)
        stage.cluster.run(stage.logins.check_s + TRANSIT_S)
        for _ in range(4):
            http_command(stage)
        stage.cluster.run(stage.logins.check_s + stage.rng.uniform(0, TRANSIT_S))
        with stage.activating(stage.unreleased.pop(0)) as build:
            stage.restart_replica(build)
            stage.wait_until_active(build)
            traffic(stage, 3)
        _use_what_is_held(stage)


@step(CHANGES, 5)
def roll_back(stage):
    """Unlike a release on a single replica, this leaves the web server's link open."""
    if stage.previous is not None:
        with stage.activating(stage.previous) as build:
            stage.cluster.control(stage.cluster[1], "upgrade", operation="back")
            stage.wait_until_active(build)
            announce(stage)
            traffic(stage, 3)
        stage.previous = None
        _use_what_is_held(stage)


def _rooms_changed_by_release(stage, is_changed):
    """`is_changed` takes a class's present rules, and those of the next release."""
    if not stage.unreleased:
        return []
    old, new = stage.judge.world.rules, stage.judge.releases[stage.unreleased[0]]
    return [room for room in ROOMS if is_changed(old[room.cls], new[room.cls])]


def _rooms_gaining_events(stage):
    return _rooms_changed_by_release(stage, lambda old, new: "Said" in new.exposed - old.exposed)


def _rooms_losing_presences(stage):
    def is_changed(old, new):
        is_guarded = old.for_method("leave") in FUNCTIONS
        return is_guarded and old.leaves and "leave" in old.exposed - new.exposed

    return _rooms_changed_by_release(stage, is_changed)


@step(CHANGES, 30, when=_rooms_gaining_events)
def expose_events_and_roll_back(stage):
    """No event may pass the exposure of one build and the audience of the other."""
    room = stage.rng.choice(_rooms_gaining_events(stage))
    members = stage.rng.sample(USERS, 1)
    stage.manage(room, "manage", names=members)
    stage.manage(None, "appoint", names=[user for user in USERS if user not in members])
    release(stage)
    _subscribe_users(stage, room)
    roll_back(stage)


@step(CHANGES, 30, when=_rooms_losing_presences)
def withdraw_presence_and_reuse_key(stage):
    if (entered := departures.enter(stage, _rooms_losing_presences(stage))) is None:
        return
    page, presence = entered
    release(stage)
    stage.manage(presence.room, "dissolve")
    stage.manage(presence.room, "manage", names=some_users(stage))
    page.close()


@step(CHANGES, 3, when=lambda stage: stage.backup is None)
def back_up(stage):
    stage.back_up()


@step(CHANGES, 10, when=lambda stage: stage.backup is not None)
def restore(stage):
    with stage.restoring():
        for _ in range(6):
            http_command(stage)
        stage.cluster.run(stage.logins.check_s + TRANSIT_S)
    announce(stage)


@step(CHANGES, 1)
def restart_replica(stage):
    with stage.disruption():
        if stage.rng.random() < 0.7:
            stage.cluster.snapshot(stage.cluster[1])
        stage.restart_replica()
        traffic(stage, 3)
        stage.wait_for_web_server()


@step(CHANGES, 3)
def restart_web_server(stage):
    """Its own files may be outdated, and it may take a while to reach the cluster."""
    with stage.disruption():
        stage.site.stop()
        stage.cluster[1].pause("logic")
        stage.start_web_server(stage.rng.choice((0, stage.active)))
        traffic(stage, 4)
        stage.cluster.run(stage.rng.choice((0, 0.1)))
        stage.cluster[1].resume()
        stage.wait_for_web_server()


# Shared limits


def _use_timers(stage, caller, count):
    """A new visitor asks for timers, by page and by HTTP, in a room that admits it if any does."""
    visitor = stage.logins.visitor(caller)
    visitor.login.expires_s = inf
    rooms = [room for room in ROOMS if stage.judge.world.may_call(visitor.login, room, "say")]
    room = stage.rng.choice(rooms or ROOMS)
    page = Page(stage, visitor, stage.new_session())
    stage.pages.append(page)
    for _ in range(count):
        if stage.rng.random() < 0.5:
            page.request("command", room, "say", sets_timer=True)
        else:
            request = stage.judge.request("command", visitor.login, room, "say", sets_timer=True)
            stage.calls.append(Call(stage, visitor, request))
            stage.calls[-1].send()
        stage.settle()
    if room in stage.judge.world.members:
        page.request("command", room, "leave")
    page.repeat_commands()
    stage.settle()
    page.close()


@step(CHANGES, 3)
def fill_timers(stage):
    """A guest tries to take all timers. Where no rule admits guests, the back end takes their part."""
    judge = stage.judge
    with judge.changing_to(evolve(judge.world, is_short=True)):
        _use_timers(stage, GUEST, TIMERS_MAX)
        stage.set_clock("wind", up_to=GUEST_TIMERS_MAX)
    traffic(stage, 6)
    stage.rng.choice((_use_what_is_held, restart_web_server, restart_replica, release))(stage)
    _use_timers(stage, GUEST, 2)
    _use_timers(stage, stage.rng.choice(USERS), 1)
    with judge.changing_to(evolve(judge.world, is_short=False)):
        stage.set_clock("stop")


@step(CHANGES, 5)
def use_up_actor_quota(stage):
    founders.found_projects(stage)


@step(CHANGES, 4)
def make_slips(stage):
    slips.look_up_receivers(stage)
    slips.look_up_caller(stage)
    slips.mistype_password(stage)
    slips.post_from_a_browser(stage)


@step(CHANGES, 4)
def send_hidden_values(stage):
    hidden_values.send_values(stage)
