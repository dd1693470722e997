"""RESP, from a socket through the gateway and the cache or an app's own commands, and back.

Whatever a client sends, no handler fails, and the client receives well-formed replies.
"""

from contextlib import contextmanager
from functools import partial

from harnesses.gateway_thread import Fold
from harnesses.stepped_gateway import SteppedGateway
from processes.resp_client import encoded, replies_in

from leftfold import App, Command, Context, actor, handler, message
from leftfold.actors import cache


@message(id=1)
class Echoed:
    values: tuple[str, bytes, int, float, bool]


@message(id=2)
class Echo(Command[Echoed]):
    text: str
    data: bytes
    number: int
    ratio: float
    flag: bool = False


@actor(id=1, key=str)
class Mirror:
    @handler
    def echo(self, echo: Echo, context: Context) -> Echoed:
        return Echoed((echo.text, echo.data, echo.number, echo.ratio, echo.flag))


APP = App(actors=[cache.Cache, Mirror], resp={"MIRROR": Echo})
PIPELINES = [
    "SET k 12 EX 9;GET k;INCRBYFLOAT k 1.5;SETRANGE k 3 ab;GETRANGE k 0 -1;BITCOUNT k 0 1 BIT",
    "HELLO 3;HSET h a 1 b 2;HGETALL h;HRANDFIELD h -3 WITHVALUES;HSCAN h 0 MATCH [a-c]* COUNT 2",
    "WATCH k;MULTI;SELECT 1;INCR n;EXEC;DISCARD;RESET",
    "BITFIELD b INCRBY i5 3 7 OVERFLOW SAT GET u4 #1;BITOP XOR c b k;DUMP h",
    "CLIENT LIST;CLIENT SETNAME a;CLIENT KILL ID 9;CONFIG GET max*;AUTH a b",
    "INFO;ROLE;SENTINEL MASTERS;COMMAND DOCS",
    "CLIENT HELP;CONFIG HELP;COMMAND HELP;SENTINEL HELP;CLIENT x;SENTINEL x",
    "SCAN 0 TYPE string;EXPIRE k 5 NX;COPY k j DB 2;KEYS *;QUIT",
    "MIRROR k 'é' \"\\x41\\n\" -7 1.5 1;HELLO 3;MIRROR k a b 300 2",
]


def seeds():
    for pipeline in PIPELINES:
        requests = pipeline.encode().split(b";")
        yield b"".join(request + b"\r\n" for request in requests)
        yield b"".join(encoded(*request.split()) for request in requests)
    for name in cache.COMMANDS:
        yield name + b" k 1 2\r\n"
    yield encoded(b"SET", b"large", b"v" * 40_000) + encoded(b"GET", b"large")


@contextmanager
def checker():
    fold = Fold(APP)
    fold.start_term()
    with SteppedGateway(resp_app=APP) as gateway:
        yield partial(check, gateway, fold)


def check(gateway, fold, data):
    client = gateway.connect(data)
    with client.sock:
        gateway.turn()
        client.send(sum(data) % (len(data) + 1))
        gateway.turn()
        gateway.settle(fold, client)
    assert b"".join(replies_in(client.received)) == client.received
    assert not fold.machine.failures.recent, fold.machine.failures.recent
