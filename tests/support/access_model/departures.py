"""Presences whose users lose their access or their login, and must still leave.

The histories rarely chance upon these, since the guard must first admit a user and then refuse them.
"""

from .judge import require
from .model import FUNCTIONS, GUEST
from .pages import Page
from .stage import GRACE_S, ROOMS, USERS


def remove_present_user(stage):
    """The script ends the presence when it learns of the removal, unless the page is gone."""
    rules = stage.judge.world.rules
    marked = [room for room in ROOMS if rules[room.cls].leaves]
    rooms = [room for room in marked if rules[room.cls].for_method("leave") in FUNCTIONS]
    if (entered := enter(stage, rooms)) is None:
        return
    page, presence = entered
    if stage.rng.random() < 0.2:
        stage.manage(presence.room, "dissolve")
    _list_only(stage, presence.room, [user for user in USERS if user != page.login.caller])
    if stage.rng.random() < 0.5:
        page.end_presence(presence)
        stage.settle()
    else:
        page.close()
    _require_departure(stage, presence, "removed user left")


def log_out_present_user(stage):
    """The page does nothing to leave."""
    if (entered := enter(stage, ROOMS)) is None:
        return
    page, presence = entered
    now_s = stage.cluster.now_s
    page.login.revoked_s = min(page.login.revoked_s, now_s)
    stage.cluster.run(max(0, page.login.connections_end_s(stage.logins.check_s) - now_s))
    _require_departure(stage, presence, "logged-out user left")


def enter(stage, rooms):
    """Return a new page and its presence in one of the rooms, or None if all of those are taken."""
    choices = [
        (visitor, room)
        for visitor in stage.visitors
        for room in rooms
        if visitor.login.caller != GUEST
        and (visitor.login.caller, room, "leave") not in stage.wills
    ]
    if not choices:
        return None
    visitor, room = stage.rng.choice(choices)
    _list_only(stage, room, list(USERS))
    page = Page(stage, visitor, stage.new_session())
    stage.pages.append(page)
    presence = page.request("presence", room, "leave")
    stage.wills[page.login.caller, room, "leave"] = presence
    stage.note(f"{page!s:.9} sends {presence}")
    stage.settle()
    return page, presence


def _list_only(stage, room, names):
    stage.manage(room, "manage", names=names)
    stage.manage(None, "appoint", names=names)


def _require_departure(stage, presence, verdict):
    stage.cluster.run(2 * GRACE_S)
    if stage.judge.is_will_owed(presence):
        stage.judge.seen[verdict] += 1
        require(stage.judge.has_run(presence), "a user has stayed present", presence)
