"""A shop behind a real web server on a simulated cluster, with pages, streams and HTTP clients."""

import asyncio
import json
from contextlib import contextmanager

import msgspec
from access_model.pages import split
from access_model.wire import Site, WebSocket

from leftfold import Guest
from leftfold.actors.protocol.guest_sessions import PAGE_MARK
from leftfold.actors.protocol.slot_layout import COMMAND, REPLY, SessionKind, SlotType
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.config import WebConfig, WebLimits
from leftfold.runtime.web.wire import browser_protocol as protocol
from simulated_cluster import Cluster, build_of
from simulated_cluster.builds import Loader

APP = """
from decimal import Decimal

from simulated_cluster.costs import spend

from leftfold import Actor, App, command, event, query, timer


@event(web=True, needs_key=False)
class Held: ...


class Desk(Actor[int]):
    staff: list[str] = []

    @command
    def appoint(self, staff: list[str]) -> None:
        self.staff = staff


class Cart(Actor[str], allow="anyone"):
    @command(web=True)
    def hold(self, cost_ns: int = 0) -> None:
        spend(cost_ns)
        self.context.set_timer(Cart.expire(), after_ns=600 * 10**9)
        self.context.emit(Held())

    @command(web=True)
    def pay(self, amount: Decimal = Decimal(0)) -> None: ...

    @timer
    def expire(self) -> None: ...

    @command(web=True)
    def audit(self, will_fail: bool = False) -> None:
        for key in range(1 if will_fail else 100):
            Cart.at(str(key)).leave()
        self.context.for_each(Cart.inspect(will_fail))

    @command
    def inspect(self, will_fail: bool = False) -> None:
        assert not will_fail
        spend(10**7)

    @command(web=True, allow=lambda: Desk.at(0).staff)
    def stock(self) -> None: ...

    @command(web=True)
    def copy_later(self, count: int = 0) -> None:
        self.context.set_timer(Cart.copy(count), after_ns=1)

    @timer
    def copy(self, count: int) -> None:
        for number in range(count):
            Cart.at(f"copy {number}").leave()

    @command(web=True, leaves=True)
    def leave(self) -> None: ...

    @command(web=True)
    def remove(self) -> None:
        self.context.delete()

    @query(web=True)
    def look(self) -> int:
        return 1


app = App(actors=[Cart, Desk])
"""
GUEST = ""
SLOW_GUEST, SLOW_LOGIN_S = "slow", 2


async def who(token):
    if token == SLOW_GUEST:
        await asyncio.sleep(SLOW_LOGIN_S)
        return Guest()
    return token or Guest()


class Shop(Site):
    @property
    def state(self):
        return self.cluster[1].machine.state

    def http(self, caller, path, *, key="", peer="127.0.0.1", **fields):
        """The status of the response."""
        statuses = []
        headers = {"Authorization": f"Bearer {caller}", "Idempotency-Key": key}
        body = json.dumps(fields) if path.startswith("/ask") else ""
        self.idle_connection(peer).send(path, headers, body, lambda got, _: statuses.append(got))
        self.cluster.run_until(lambda: statuses)
        self.cluster.run(0.01)
        return statuses[0]


class Page:
    def __init__(self, shop, caller, kind=SessionKind.EVICTABLE):
        self._cluster = shop.cluster
        self.session = PAGE_MARK + shop.cluster.rng.randbytes(12)
        self.statuses = {}
        self.refusal = None
        self.socket = WebSocket(shop, "127.0.0.1", {}, self._take)
        hello = {"version": protocol.VERSION, "session": self.session.hex(), "token": caller}
        self.socket.send(json.dumps({"type": "hello", **hello}))
        self.socket.send(json.dumps({"type": "page", "id": self.session.hex()}))
        self.socket.send(frames.open_session(self.session, b"", kind, shop.state.index))
        self._cluster.run(0.02)

    def _take(self, message):
        if isinstance(message, bytes):
            for _, frame in split(message):
                *_, number, _, _, status, _ = REPLY.unpack_from(frame)
                self.statuses[number] = status
        elif message and json.loads(message)["type"] == "refused":
            self.refusal = json.loads(message)

    def _frame(self, number, method, kind=SlotType.COMMAND, *, key=b"a", confirmed=0, **fields):
        build = self._cluster.build
        id, _ = build.app.encode(getattr(build.Cart, method)())
        rest = key + msgspec.msgpack.encode(fields)
        unanswered = 0 if kind == protocol.LIVE else number - confirmed
        head = COMMAND.size + len(rest), kind, id, self.session, number, unanswered, len(key), 0
        return COMMAND.pack(*head) + rest

    def post(self, *arguments, **options):
        self.socket.send(self._frame(*arguments, **options))

    def post_to_carts(self, count, method="hold"):
        """Send one message with a command for each of `count` carts."""
        numbers = range(1, count + 1)
        commands = (self._frame(number, method, key=b"%d" % number) for number in numbers)
        self.socket.send(b"".join(commands))

    def send(self, number, *arguments, **options):
        """The status of the reply, if that comes at once."""
        self.post(number, *arguments, **options)
        self._cluster.run(0.02)
        return self.statuses.pop(number, None)


@contextmanager
def open_shop(percent, replicated=None, **limits):
    with Cluster(APP, size=1, peer_address="", replicated=replicated) as cluster:
        build, shop = cluster.build, Shop(cluster)
        config = WebConfig(
            app=build.name,
            app_build=Loader(build, cluster[1].config.limits.entry_bytes_max, {}).offered.names,
            app_directory=build.directory,
            caller_of=who,
            limits=WebLimits(**({"user_reserve_percent": percent} if percent else {}), **limits),
        )
        with shop.installed():
            shop.start(config, build.app)
            cluster.run(1)
            yield shop


class Stream:
    def __init__(self, shop, caller):
        self.status = None
        self.socket = shop.idle_connection("127.0.0.1")
        self.socket.send("/events/Cart/Held", {"Authorization": f"Bearer {caller}"}, "", self._take)
        shop.cluster.run(0.02)

    def _take(self, status, _):
        self.status = status

    @property
    def refusal(self):
        return None if self.status == 200 else self.status


def start_with_new_code(cluster):
    """The schema and the policy stay the same, so pages stay connected."""
    cluster.build = cluster[1].build = build_of(APP.replace("return 1", "return 2"))
    cluster[1].start()
