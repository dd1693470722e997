"""What `leftfold call` and `leftfold set` do, against a `Folded`."""

import json

from leftfold import Rejected
from leftfold.actors.machine.requests.terminal_queries import with_arguments
from leftfold.actors.message import message_version
from leftfold.actors.protocol.slot_layout import REPLY, EntryKind, SlotType, pack_command, padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages import operator_requests as requests
from leftfold.actors.testing import SESSION, slots_of
from leftfold.runtime.streams.recognition import Intent
from leftfold.tools.corrections.bulk import BulkCorrection
from leftfold.tools.corrections.row_files import RowFile
from leftfold.tools.input_files.columns import TableOptions


def send(fold, wrapper):
    """The reply of the app's message within a system request, as JSON. Raises as `Folded` does."""
    is_query = isinstance(wrapper, requests.QueryAs)
    fold._ensure_session("")
    fold._requests[""] += not is_query
    kind, version = SlotType.QUERY if is_query else SlotType.COMMAND, message_version(type(wrapper))
    head = 0, SESSION, fold._requests[""], 1, b""
    slot = padded(pack_command(*head, encode_body(wrapper), version, kind))
    if is_query:
        reply = fold.machine.query(slot, fold.machine.state.index)
    else:
        reply = slots_of(fold.apply(EntryKind.COMMANDS, slot))[-1]
    fold._reply(reply)
    length, _, id, *_, version = REPLY.unpack_from(reply)
    return fold.ask_system(requests.ShowReply(id, version, reply[REPLY.size : length])).text


def prepare_call(fold, *words):
    prepared = fold.ask_system(requests.PrepareCall([*words], builds_models=True))
    return prepared if prepared.unbuilt_arguments is None else with_arguments(prepared, fold.app)


def call_text(fold, *words, caller="", reason=""):
    prepared = prepare_call(fold, *words)
    if reason:
        why = requests.Attribution(f"call {prepared.method}", "ann@desk", reason)
        return send(fold, requests.CallAsOperator(why, caller, prepared.command))
    wrapper = requests.QueryAs if prepared.is_query else requests.AskAs
    return send(fold, wrapper(caller, prepared.command))


def call(fold, *words, **options):
    return json.loads(call_text(fold, *words, **options))


def prepare(fold, actor, key, *assignments, remove=()):
    """The rows that the operator sees, and the command that makes the change."""
    prepared = fold.ask_system(requests.PrepareCorrection(actor, key, [*assignments], [*remove]))
    why = requests.Attribution(f"set {actor}", "ann@desk", "refund 4711")
    return prepared.rows, requests.Correct(why, prepared.changes, prepared.key, prepared.type_id)


def correct(fold, *arguments, **options):
    rows, command = prepare(fold, *arguments, **options)
    fold.ask_system(command)
    return [(row.place, row.before, row.after) for row in rows]


class FoldedOperator:
    """The part of an `OperatorClient` that a bulk correction uses."""

    def __init__(self, fold):
        self.prepare = fold.ask_system

    def ask(self, _, command):
        return self.prepare(command)

    def ask_many(self, pairs):
        return [self._reply(command) for _, command in pairs]

    def _reply(self, command):
        try:
            return self.prepare(command)
        except Rejected as rejected:
            return rejected


def row_file(path, content, **options):
    """Write a file for `set --from`."""
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return RowFile(path, TableOptions(**options))


def plan_rows(fold, actor, file: RowFile, *, overwrites=False, resumes=False, is_new=False):
    """The first pass of `set --from`."""
    bulk = BulkCorrection(FoldedOperator(fold), actor, file)
    bulk.plan(overwrites=overwrites, intent=Intent(resumes, is_new))
    return bulk


def apply_rows(bulk):
    bulk.apply(requests.Attribution(f"set {bulk.actor}", "ann@desk", "ticket 4711"))
    bulk.close()
    return bulk
