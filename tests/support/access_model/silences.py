"""Access that ends or begins by the clock, while nothing is written.

Any command would bring the log time up to date, so these steps only read.
"""

from simulated_cluster import SECOND

from .http_clients import Call, EventSource
from .judge import require
from .model import GUEST, READ_LAG_S
from .pages import TRANSIT_S
from .stage import ROOMS
from .subscribers import Subscriber
from .wire import EPOCH_S

DISK_CHECK_S = 1.2
"""A replica notices within this time that its disk is nearly full, or no longer is."""


def rooms_with_shifts(stage):
    rules = stage.judge.world.rules
    return [room for room in ROOMS if rules[room.cls].reads_time]


def change_shift_in_silence(stage):
    room = _begin_shift(stage)
    _end_shift(stage, after_s=0.2)
    stage.cluster.run(stage.rng.choice((0, 0, 0.5, 3)))
    _read_everything(stage, room)
    stage.settle()


def change_shift_on_full_disk(stage):
    room, judge, disk = _begin_shift(stage), stage.judge, stage.cluster[1].disk
    with stage.disruption(), judge.unable_to_write():
        _end_shift(stage, after_s=DISK_CHECK_S + 0.2, fills_disk=True)
        requests = _read_everything(stage, room)
        stage.cluster.run(stage.logins.check_s + 0.1)
        waiting = [call for call in requests if not call.is_closed]
        require(not waiting, "a query waits for a full disk", waiting)
        judge.seen["read on a full disk"] += len(requests)
        disk.is_nearly_full = False
        stage.cluster.run(DISK_CHECK_S)


def _begin_shift(stage):
    """Give a room an event of each shift's readers, and return it."""
    room = stage.rng.choice(rooms_with_shifts(stage))
    day, night = stage.rng.sample([visitor.login.caller for visitor in _users(stage)], 2)
    stage.manage(None, "schedule", ends_ns=0)
    stage.manage(None, "appoint", names=[night])
    stage.manage(room, "manage", names=[day])
    stage.manage(None, "schedule", ends_ns=None)
    stage.manage(room, "manage")
    stage.settle()
    return room


def _end_shift(stage, *, after_s, fills_disk=False):
    cluster = stage.cluster
    ends_s = cluster.now_s + after_s
    with stage.judge.changing_to(stage.judge.world.at_night()):
        stage.manage(None, "schedule", ends_ns=int((EPOCH_S + ends_s) * SECOND))
        cluster[1].disk.is_nearly_full = fills_disk
        cluster.run(ends_s + READ_LAG_S + TRANSIT_S - cluster.now_s)


def _users(stage):
    return [visitor for visitor in stage.visitors if visitor.login.caller != GUEST]


def _read_everything(stage, room):
    """Only the first read finds the time old, so its way is drawn. Returns the HTTP queries."""
    calls = []

    def by_http(visitor):
        for method in stage.rng.sample(("read", "peek"), 2):
            request = stage.judge.request("query", visitor.login, room, method)
            calls.append(Call(stage, visitor, request))
            calls[-1].send()

    def by_page(visitor):
        pages = [page for page in stage.pages if page.visitor is visitor and page.is_welcome]
        for page in pages[:1]:
            page.request(stage.rng.choice(("query", "live")), room, "mine")

    def by_stream(visitor):
        stage.streams.append(EventSource(stage, visitor, room, has_history=True))

    def at_replica(visitor):
        stage.streams.append(Subscriber(stage, visitor.login.caller, room))

    for read in stage.rng.sample((by_http, by_page, by_stream, at_replica), 4):
        stage.note(f"all users read {read.__name__}")
        for visitor in _users(stage):
            read(visitor)
        stage.cluster.run(stage.logins.check_s + TRANSIT_S)
    stage.calls += calls
    stage.judge.seen["read after a silence"] += 1
    return calls
