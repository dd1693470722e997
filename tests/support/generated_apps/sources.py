"""The ways in which a command arrives. Timers, schedules and results are in routes.py.

A source's function sends a call, and returns the `Answer` if the sender gets one.
"""

import json
import re
import time
from collections.abc import Callable
from pathlib import Path

import operating
from attrs import frozen
from fix_engines.peers import SocketPeer

from leftfold import BlockingClient
from leftfold.runtime.fix.wire import frame
from leftfold.testing import FixMember
from leftfold.tools.input_files.csv_table import SEPARATORS, csv_line
from leftfold.tools.input_files.formulas import escape_formula

from .cases import CONFIDANT
from .field_types import without_none
from .findings import Wrong, expect
from .fix_orders import FIX, call_number, fix_can_carry, fix_field
from .formats import REPLIES, parse_json
from .programs import Program, leftfold
from .readers.corrections import argument, as_argument, typed_key
from .replicas import READY
from .routes import ROUTES, command_type
from .values import is_json
from .values import source as source_of
from .web_clients import USER, actor_expression, key_text
from .worlds import Answer, answer_of, attempt

IMPORTED = "imported.jsonl"
KEY_COLUMN = "which actor"
LEAVER = "cy"
ON_LEAVE_BYTES_MAX = 256


@frozen
class Source:
    send: Callable
    modes: tuple
    via: str
    caller: str | None
    can_carry: Callable
    """Takes a call and its field."""


SOURCES = {}


def source(name, via, caller=None, modes=("replicas",), can_carry=lambda call, field: True):
    def register(send):
        SOURCES[name] = Source(send, modes, via, caller, can_carry)
        return send

    return register


@source("Folded", "client", CONFIDANT, modes=("in-process",))
def _folded(world, call):
    return attempt(world.ask, *world.request(call))


@source("blocking client", "client", CONFIDANT)
def _blocking(world, call):
    return attempt(world.blocking.ask, *world.request(call))


@source("asyncio client", "client")
def _asyncio(world, call):
    return attempt(world.in_asyncio, lambda client: client.ask(*world.request(call)))


@source("ask_many", "client")
def _ask_many(world, call):
    request = world.request(call)
    requests = [request if len(request) == 2 else request[0]]
    (reply,) = world.in_asyncio(lambda client: client.ask_many(requests))
    return answer_of(reply)


@source("blocking client for a caller", "client", USER)
def _for_a_caller(world, call):
    return attempt(world.blocking.ask, *world.request(call), caller=USER)


def _fits_a_command_line(call, field):
    is_short = len(source_of(call.value)) < 20_000
    return is_short and "\0" not in f"{call.key}{call.value}" and _is_plain(field.type, call.value)


def _is_plain(type_, value, is_kept=is_json):
    """Under `Any`, nothing says what a value that JSON lacks is to become."""
    if type_.kind == "any":
        return is_kept(value)
    return all(_is_plain(*child, is_kept) for child in type_.children(value))


@source("leftfold call", "client", USER, ("in-process", "replicas"), _fits_a_command_line)
def _call(world, call):
    type_, message = world.model.message(call)
    address = world.model.actors[call.actor].name, typed_key(world, call.key)
    words = [*([] if ROUTES[call.route].is_function else address), web_name(type_)]
    pairs = zip(dict(type_.fields), type_.children(message), strict=True)
    words += [f"{name}={argument(world, *child, as_argument)}" for name, child in pairs]
    if world.case.mode == "in-process":
        operating.prepare_call(world.scenario, *words)  # A refusal here is not the handler's.
        answer = attempt(operating.call_text, world.scenario, *words, caller=USER)
        return Answer("OK", parse_json(answer.reply), REPLIES) if answer.status == "OK" else answer
    options = "--connect", world.address, "--caller", USER, "--app", world.app_name
    done = leftfold("call", *options, "--", *words, codes=(0, 1))
    return Answer("OK", parse_json(done.stdout), REPLIES) if done.stdout else None


def web_name(type_):
    """What a browser calls a message."""
    return type_.name.rpartition(".")[2]


def _fits_json(call, field):
    return field.type.fits_json(call.value)


@source("HTTP", "client", USER, can_carry=_fits_json)
def _http(world, call, headers=None):
    type_, message = world.model.message(call)
    address = world.model.actors[call.actor].name, key_text(call.key)
    names = [*(["App"] if ROUTES[call.route].is_function else address), web_name(type_)]
    return world.web.request("ask", names, type_.to_json(message), headers)


@source("HTTP with an idempotency key", "idempotency_key", USER, can_carry=_fits_json)
def _http_twice(world, call):
    headers = {"Idempotency-Key": f"step {len(world.model.history)}"}
    answer = _http(world, call, headers)
    # A guard's refusal is not stored, so the repeat would be a second run.
    if world.model.reaches_handler(call, "idempotency_key", USER):
        expect("answer to the repeat", _http(world, call, headers), answer)
    return answer


def call_expression(model, call, verb, app="app"):
    """The JavaScript that sends a call's command."""
    type_, message = model.message(call)
    is_function = ROUTES[call.route].is_function
    to = app if is_function else actor_expression(model.actors[call.actor], call.key, app)
    return f"{to}.{verb}({json.dumps(web_name(type_))}, {type_.to_javascript(message)})"


def _fits_javascript(call, field):
    """It has one kind of number, so it cannot say that 1.0 is not the integer beside it. And a
    Map makes 0 of the key -0."""
    unions = (type_ for type_ in field.type.walk() if type_.kind == "union")
    is_mixed = any({"int", "float"} <= {part.family for part in union.parts} for union in unions)
    is_ambiguous = is_mixed and re.search(r"\.0\b", source_of(call.value))
    loses_sign = "-0.0: " in source_of(call.value)
    return (
        not is_ambiguous
        and not loses_sign
        and _is_plain(field.type, call.value, _keeps_its_numbers)
    )


def _keeps_its_numbers(value):
    return is_json(value) and not re.search(r"\.0\b|\de\+|\d{16}", source_of(value))


@source("JavaScript", "client", USER, can_carry=_fits_javascript)
def _javascript(world, call):
    return world.page.run(f"return {call_expression(world.model, call, 'ask')}")


def _can_be_left(call, field):
    """Its timers would run in no particular order with the command that signals the leaving."""
    size = len(source_of((call.key, field.argument, call.value, call.ending)).encode())
    is_plain = not ROUTES[call.route].later and _fits_javascript(call, field)
    return size < ON_LEAVE_BYTES_MAX // 2 and is_plain


@source("onLeave", "on_leave", LEAVER, can_carry=_can_be_left)
def _on_leave(world, call):
    actor = world.model.actors[call.actor]
    signal = json.dumps(actor.message_name("left").rpartition(".")[2])
    if call.route == "delete" and world.model.ticks(call) == 1:
        # The signal will create the actor again with one tick, which would look like no change.
        world.blocking.ask(call.key, world.evaluate(f"{actor.message_name('left')}()"))
        world.model.tick(call, "client", CONFIDANT, "left")
    world.page.run(f"""
        const leaver = connect({json.dumps(LEAVER)});
        try {{
          await {call_expression(world.model, call, "onLeave", "leaver")};
          await {actor_expression(actor, call.key, "leaver")}.onLeave({signal}, {{}});
        }} finally {{
          leaver.close();
        }}""")


@source("import", "import", can_carry=_fits_json)
def _import(world, call):
    type_, message = world.model.message(call)
    line = {"message": type_.name, "fields": type_.to_json(message)}
    if not ROUTES[call.route].is_function:
        line["key"] = world.model.actors[call.actor].key.to_json(call.key)
    with open(IMPORTED, "a") as file:
        print(json.dumps(line), file=file)
    # The exit code is 1 once a message has become a dead letter.
    world.ask_cluster("import", world.app_name, "--from", IMPORTED, "--once", codes=(0, 1))


def _cell(world, type_, value):
    """As `leftfold state` prints it, but a string has no quotes, and None is an empty cell."""
    plain = as_argument(world, type_, value)
    if plain is None:
        return None
    is_bare = isinstance(plain, str) and without_none(type_).kind != "union"
    return plain if is_bare else json.dumps(plain)


def _fits_a_table(call, field):
    """A key's cell cannot be empty."""
    return _fits_json(call, field) and key_text(call.key) != ""


@source("import --command", "import", can_carry=_fits_a_table)
def _import_table(world, call):
    type_, message = world.model.message(call)
    pairs = zip(dict(type_.fields), type_.children(message), strict=True)
    cells = {name: _cell(world, *child) for name, child in pairs}
    options = ["--allow-exponents", "--decimal-sign", ".", "--last-row", "data", "--as-new"]
    if not ROUTES[call.route].is_function:
        cells[KEY_COLUMN] = key_text(call.key)
        options += ["--key", KEY_COLUMN]
    separator, path = world.rng.choice([*SEPARATORS]), Path(f"{len(world.model.history)}.csv")
    rows = [*cells], [cell and escape_formula(cell) for cell in cells.values()]
    path.write_text("".join(csv_line(row, separator) for row in rows), newline="")
    arguments = world.app_name, "--from", path, "--command", type_.name, *options
    done = world.ask_cluster("import", *arguments, codes=(0, 1))
    if "1 imported" not in done.stdout:
        raise Wrong("a table is refused", done.stderr)


@source(
    "post", "post", modes=("in-process", "replicas"), can_carry=lambda call, _: call.route == "put"
)
def _post(world, call):
    actor = world.model.actors[call.actor]
    relay = command_type(actor, actor.fields[call.field], "post")
    message = world.evaluate(source_of(relay.of(call.value, call.ending)))

    def send(far):
        if actor.needs_creating:
            attempt(far.ask, *world.creation(call))  # It may exist already.
        far.ask(world.python_key(actor, call.key), message)

    if world.case.mode == "in-process":
        send(world.far_cluster())
        world.carry()
    else:
        with BlockingClient.connect(world.far.address) as client:
            send(client)
        world.carry(outward=False)


def _expect_echo(peer, what, body):
    message = peer.raw()
    expect(what, message[message.find(b"\x01500") + 1 : -len(b"10=000|")], body)


@source(FIX, "post", modes=("in-process", "replicas"), can_carry=fix_can_carry)
def _fix(world, call):
    number = call_number(world.case.calls, call)
    order = world.evaluate(f"FixOrder{number}(value={source_of(call.value)})")
    if world.case.mode == "in-process":
        member = FixMember(world.far_cluster(), f"M{number}", reads=[type(order)])
        member.send(order)
        expect("echo", source_of(member.receive()), source_of([order]))
        world.carry()
        return
    type_, body = f"U{number}", fix_field(call.value)
    acceptor = Program("fix", world.app_name, "--connect", world.far.address, "--port", 0)
    try:
        with SocketPeer(int(acceptor.wait_for(READY)[2]), name=f"M{number}") as peer:
            peer.log_on()
            peer.write(
                frame(type_, 2, peer.name, peer.venue, time.time_ns(), body.decode("latin-1"))
            )
            _expect_echo(peer, "echo", body)
            peer.send("2", "7=2|16=2|", number=3)
            _expect_echo(peer, "resent echo", body)
            peer.send("5", number=4)
            expect("answer to the Logout", peer.next(35, 34), ("5", "3"))
    finally:
        acceptor.stop()
    world.carry(outward=False)
