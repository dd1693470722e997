"""The outputs of applied commands as plain values: replies and events, by the command's ordinal.

The machine writes its outputs as *slots*, the messages of the wire protocol
(runtime/protocol/slot_types.py). `egress` is all the slots that one entry has produced.

When two builds are compared, the outputs of the earlier one are described with `renamed`, the later
build. Classes and fields that it has renamed with `was=` then appear under their new names, so that
a mere renaming is no difference.
"""

from contextlib import suppress
from typing import Any, cast

import msgspec

from ...actors import App
from ...actors.access.private_events import decode_audience
from ...actors.codec.former_names import current_name, renamer_for
from ...actors.codec.json_values import STATE, to_plain
from ...actors.codec.unions import TAG
from ...actors.message import is_boxed
from ...actors.post import KEY_TYPES, POST, Post, by_id, decode_post
from ...actors.protocol.plain_text import one_line
from ...actors.protocol.rejection import reason_in
from ...actors.protocol.slot_layout import EVENT, REPLY, EntryKind, SlotType, Status, parse_event
from ...actors.replies.rejections import describe_rejection
from ...actors.schema.routes import decode_key
from ...actors.system_messages.web_requests import Outcome
from ...runtime.protocol.slots import EntryHeader, slots_of
from .decoding import Line, actor_name, plain_output

ANSWERED = (SlotType.OPEN, SlotType.COMMAND, SlotType.CLOSE)
"""The slots of an entry that get a reply: commands, and the opening and closing of sessions."""


def by_ordinal(entry: EntryHeader, body: memoryview, egress: bytes) -> dict[int, list[memoryview]]:
    """Group the output slots of one entry by ordinal: the events of a command, and then its reply.

    Every command has one reply, so replies are matched with commands by counting. The position
    within a reply cannot be used: the reply to a request that was sent again carries the position
    of the first time.
    """
    if entry.kind != EntryKind.COMMANDS:
        grouped: dict[int, list[memoryview]] = {}
        for _, _, slot in slots_of(memoryview(egress)):
            # Such an entry has no replies. Each event carries its ordinal in its header.
            _, _, _, _, ordinal, *_ = EVENT.unpack_from(slot)
            grouped.setdefault(ordinal, []).append(slot)
        return grouped
    answered = [at for at, (kind, _, _) in enumerate(slots_of(body)) if kind in ANSWERED]
    ordinals = iter(answered)
    grouped = {ordinal: [] for ordinal in answered}
    waiting: list[memoryview] = []
    for kind, _, slot in slots_of(memoryview(egress)):
        waiting.append(slot)
        if kind == SlotType.REPLY:
            grouped[next(ordinals)] = waiting
            waiting = []
    assert not waiting, "an event without a reply after it"
    return grouped


def describe(slot: memoryview, app: App, renamed: App | None = None) -> Line:
    """Describe a reply or an event."""
    # A slot's type follows the four bytes of its length.
    if slot[4] == SlotType.EVENT:
        return _event(slot, app, renamed)
    _, _, tag, _, _, _, _, status, version = REPLY.unpack_from(slot)
    return answer(app, tag, Status(status), bytes(slot[REPLY.size :]), version, renamed)


def outputs_of(
    command: Line, slots: list[memoryview], app: App, renamed: App | None = None
) -> list[Line]:
    """Describe the events of a command, and then the reply that its caller has received."""
    outputs = [describe(slot, app, renamed) for slot in slots]
    if "idempotent" in command and slots:
        outputs[-1] = _idempotent_reply(slots[-1], app, renamed)
    return outputs


def _idempotent_reply(slot: memoryview, app: App, renamed: App | None) -> Line:
    """Describe the app's reply to a command with an idempotency key. The slot holds that reply
    within an `Outcome`."""
    try:
        inner = msgspec.msgpack.decode(slot[REPLY.size :], type=Outcome)
        status = Status(inner.status)
        return answer(app, inner.message_id, status, inner.body, inner.version, renamed)
    except msgspec.DecodeError, ValueError, KeyError:
        # The request or its key was refused, or the stored reply's class is gone.
        return describe(slot, app, renamed)


def answer(
    app: App,
    tag: int,
    status: Status,
    content: bytes,
    version: int | None = None,
    renamed: App | None = None,
) -> Line:
    """Describe a reply: OK with its message or its plain value, or another status with the reason.
    `tag` is the id of the reply's class, or 0 if there is no reply value."""
    if status != Status.OK:
        line = {"status": status.name, "reason": reason_in(content)}
        rejection = describe_rejection(content)  # The name and fields of a subclass of `Rejected`.
        return line | {"rejection": rejection} if rejection else line
    if tag == 0:
        return {"status": "OK"}
    fields = renamed_output(app, tag, content, version, renamed)
    if is_boxed(app.messages[tag]):  # The class only wraps a returned value, such as an int.
        return {"status": "OK", "value": fields}
    name = app.messages[tag].__name__
    return {"status": "OK", "reply": name, "fields": fields}


def _event(slot: memoryview, app: App, renamed: App | None) -> Line:
    """Describe an event. A private event has an *audience*, the callers who may see it."""
    position, _, actor_type, encoded_key, tag, version, body, audience = parse_event(bytes(slot))
    _, _, number = position
    if tag == POST:
        post = decode_post(body)
        head = {"event": "Post", "number": number, "actor": "leftfold", "key": ""}
        return head | {"fields": to_plain(post), "post": _posted_call(post, app, renamed)}
    key = app.decode_key(actor_type, encoded_key)
    cls, actor = app.messages[tag], app.actor_types[actor_type]
    if renamed is not None and renamed.ids:
        cls, actor = renamed.messages.get(tag, cls), renamed.actor_types.get(actor_type, actor)
    line: Line = {
        "event": cls.__name__,
        "number": number,
        "actor": actor_name(actor),
        "key": to_plain(key, STATE),
    }
    if audience:
        line["to"] = decode_audience(audience)
    return line | {"fields": renamed_output(app, tag, body, version, renamed)}


def _posted_call(post: Post, app: App, renamed: App | None) -> Line:
    """Describe the command in a post, which is a command for another cluster. That cluster may run
    another app, whose classes this one lacks."""
    command = by_id(post.command, app.ids)
    id, body = command.message_id, command.body
    name = f"message {id}"
    if id in app.messages:
        name = (renamed or app).messages.get(id, app.messages[id]).__name__
    elif not id:
        # Without an id, the body begins with the name of its class, which ends in a NUL.
        encoded_name, _, body = body.partition(b"\0")
        name = encoded_name.decode(errors="replace")
    key = command.key
    with suppress(ValueError):  # A post with a malformed key is returned as it came.
        key = decode_key(KEY_TYPES[command.key_type], command.key)
    return {
        "cluster": post.to,
        "message": name,
        "key": to_plain(key, STATE),
        "fields": renamed_output(app, id, body, command.version, renamed),
        "failure": post.failure,
    }


def renamed_output(app: App, id: int, body: bytes, version: int | None, renamed: App | None) -> Any:
    """Return a message as plain values. If the later build `renamed` has only renamed some of its
    fields, it is shown as that build would show it, so that a comparison finds no difference."""
    plain = plain_output(app, id, body, version)
    if renamed is None or id not in renamed.messages:
        return plain
    renamer = renamer_for(renamed.messages[id])
    if renamer is None:
        return plain
    # The later build has only renamed fields if it reads the message as just what `renamer` makes
    # of the earlier build's reading.
    later = plain_output(renamed, id, body, version)
    with suppress(msgspec.ValidationError):  # The later build may give two fields one name.
        if is_boxed(renamed.messages[id]):
            expected = renamer.renamed({"value": plain}, current_name)["value"]
        else:
            expected = renamer.renamed(plain, current_name)
        if later == expected:
            return later
    return plain


def output_text(output: Line | None) -> str:
    """Summarize one output in a few words."""
    if output is None:
        return "nothing"
    if "status" in output and output["status"] != "OK":
        typed = f" [{rejection_text(output['rejection'])}]" if "rejection" in output else ""
        return f"{output['status']}: {one_line(output['reason'])}{typed}"
    if "value" in output:
        return repr(output["value"])
    if "reply" in output:
        return f"{output['reply']}({arguments(output['fields'])})"
    if "post" in output:
        return _post_text(output["post"])
    if "event" in output:
        return f"event {output['event']}({arguments(output['fields'])})"
    if "effect" in output or "timer" in output:
        return _later_work_text(output)
    return "OK"


def _post_text(post: Line) -> str:
    fields: Line = post["fields"] if post["fields"].__class__ is dict else {"body": post["fields"]}
    call = f"post {post['message']}({arguments(fields)}) to {post['key']}"
    if post["failure"] is None:
        return one_line(f"{call} in {post['cluster']}")
    return one_line(f"{call}, returned to {post['cluster']}: {post['failure']}")


def _later_work_text(line: Line) -> str:
    kind = "effect" if "effect" in line else "timer"
    text = f"{kind} {line[kind]}({arguments(line['fields'])})"
    if "effect_key" in line:
        text += f" with key {line['effect_key']}"
    for word in ("after", "within"):
        if f"{word}_s" in line:
            text += f" {word} {line[f'{word}_s']:.12g} s"
    if "repeats" in line:
        text += f", repeating ({line['repeats']}{', catching up' if line['catch_up'] else ''})"
    return f"{text}, cancelled" if "cancelled" in line else text


def rejection_text(rejection: Line) -> str:
    """Format a subclass of `Rejected` with its fields."""
    return f"{rejection['name']}({arguments(rejection['fields'])})"


def command_text(line: Line) -> str:
    """Summarize a command in a few words."""
    if "cause" in line:
        actor = f" on {one_line(line['key'])}" if "key" in line else ""
        return f"the {line['cause']} {line['message']}{actor}"
    if line.get("kind", "command") != "command":
        return str(line["kind"])
    if "fields" not in line:
        return str(line.get("message", f"message {line.get('message_id')}"))
    if "result" in line:
        key, result = line["fields"]["key"], value_text(line["result"])
        return f"{line['message']}(key={key!r}, result={result})"
    call = f"{line['message']}({arguments(line['fields'])})"
    has_no_actor = line.get("actor") in ("", "leftfold")
    return call if has_no_actor else f"{call} to {one_line(line['key'])}"


def value_text(value: object) -> str:
    """Format a plain value. One that names its class is written as a call."""
    fields = dict(cast(Line, value)) if isinstance(value, dict) else {}
    name = fields.pop(TAG, None)
    return f"{one_line(name)}({arguments(fields)})" if name else repr(cast(object, value))


def arguments(fields: Line) -> str:
    """Format fields as the arguments of a call."""
    return ", ".join(f"{name}={value!r}" for name, value in fields.items())
