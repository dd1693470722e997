"""leftfold's own frames, from a socket through the gateway and a real machine, and back.

Whatever a client sends, the machine raises nothing, and the client receives well-formed frames.
"""

from contextlib import contextmanager
from functools import partial
from itertools import count

from harnesses.gateway_thread import Fold
from harnesses.socketless_connections import ping
from harnesses.stepped_gateway import SteppedGateway

from fuzzers.client import SESSION, conversation
from fuzzers.sample_app import app
from leftfold.actors.machine_state.streams import Origin
from leftfold.actors.message import message_version
from leftfold.actors.post import EncodedCommand
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import (
    REQUESTS,
    SYSTEM,
    BeginSource,
    ImportMessage,
)
from leftfold.runtime._native import lib
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol.member_proof import KEY_BYTES, NONCE_BYTES, MemberKeys

TOKEN = "the-token-of-the-fuzzer"
NO_FIELDS = b"\x80"
FOR_CONSENSUS = (lib.WIRE_CONTROL, lib.WIRE_RECALL)


class Logic(Fold):
    """A machine that is not sent the control requests and recalls, which are for consensus."""

    def answer(self, slots):
        return super().answer([slot for slot in slots if slot[4] not in FOR_CONSENSUS])


def seeds():
    greeting = frames.greeting(token=TOKEN, reads_queued=True)
    yield greeting + b"".join(requests for requests, _ in conversation())
    opening = greeting + frames.open_session(SESSION, b"ann")
    yield opening + ping(1) + frames.close_session(SESSION)
    challenge = (
        MemberKeys.decode(bytes(KEY_BYTES)).secret_for(TOKEN).challenge(bytes(NONCE_BYTES), "")
    )
    yield frames.greeting(token=TOKEN, reads_secret=True)
    yield frames.greeting(token=challenge)
    yield frames.greeting(token=challenge) + opening
    subscribe = frames.subscribe(SESSION, 1, None, 1, b"k", caller=b"ann")
    yield opening + subscribe + frames.unsubscribe(SESSION, 1)
    yield opening + frames.query(8, SESSION, 1, b"k", NO_FIELDS, caller=b"ann")
    for kind in (lib.WIRE_COMMAND, lib.WIRE_QUERY):
        yield opening + frames.recall(kind, SESSION, 1)
    for number in REQUESTS:
        command = frames.command(SYSTEM, SESSION, 1, 1, b"", NO_FIELDS, number)
        yield opening + command + frames.query(SYSTEM, SESSION, 1, b"", NO_FIELDS, number)
    yield opening + b"".join(_import())


def _import():
    """In the one layout that import_calls.c reads."""
    id, route = next(iter(app.commands.items()))
    command = EncodedCommand(route.actor.key.__name__, b"k", id, route.versions.current, NO_FIELDS)
    begin = BeginSource("in", Origin(["here"], "1", 7), 0)
    message = ImportMessage("in", "", "1", 7, command, tracked=True)
    for number, request in enumerate((begin, message), 1):
        version = message_version(type(request))
        yield frames.command(SYSTEM, SESSION, number, 1, b"", encode_body(request), version)


@contextmanager
def checker():
    logic = Logic(app)
    logic.start_term()
    with SteppedGateway(tokens=(TOKEN,)) as gateway:
        yield partial(check, gateway, logic, count(1))


def check(gateway, logic, sessions, data):
    # In a session that an earlier input has used, the commands would only be repetitions.
    client = gateway.connect(data.replace(SESSION, next(sessions).to_bytes(16)))
    with client.sock:
        gateway.turn()
        client.send(sum(data) % (len(data) + 1))
        gateway.turn()
        gateway.settle(logic, client)
    frames.Decoder().receive(client.received)
