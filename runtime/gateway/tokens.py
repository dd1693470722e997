"""Gives authorization.c the tokens and their rights, and reloads their file when it changes.

The *gateway* is the process that owns the replica's sockets. The *supervisor* starts and monitors
the replica's processes. A *token* is a client's secret. Its *role* grants rights, which
authorization.c checks for each request. A *system request* is one of leftfold's own, as opposed to
a message of the app.

A changed file takes effect within two seconds, on open connections too: they are closed if their token
is gone or has lost a right. A file that cannot be used changes nothing, and is reported until it is
repaired. That includes a missing file: a lost mount must not lock out all clients and operators.
The supervisor keeps the last good tokens, so that a crash cannot bring back one that was removed.

`Tokens` has two more duties, since both need the tokens:

- authorization.c keeps the first bytes of each request that must be audited. `report_audited` turns
  them into records for the audit log, which the supervisor writes.
- A client can send a *challenge*, to check that this replica is a member of its cluster.
  `answer_challenges` sends the proof (protocol/member_proof.py).
"""

import contextlib
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from attrs import define, field

from ...actors.message import message_version
from ...actors.protocol.slot_layout import COMMAND, SlotType
from ...actors.system_messages import (
    access_requests,  # noqa: F401 (it adds to ROLES)  # pyright: ignore[reportUnusedImport]
    effect_requests,
    job_requests,
    operator_requests,
)
from ...actors.system_messages import system_requests as requests
from ...actors.system_messages.operator_requests import QueryAs
from ...actors.system_messages.web_requests import TrackQuery
from .._native import ffi, lib
from ..errors import OperatorError
from ..protocol import slots
from ..protocol.client_frames import Proof, secret_frame
from ..protocol.member_proof import MemberKeys
from ..replica.durable_files import file_stamp
from ..replica.reporting import reporting
from ..replica.token_file import PREVIOUS_TOKENS_STAY, ROLES, Token, read_token_file

if TYPE_CHECKING:
    from .._native import CData

POLL_NS = 500_000_000
NO_TOKEN = ""
"""The token from which a replica that requires none derives its clients' secret
(protocol/member_proof.py). With that secret, these clients can move on to members that already
require a token."""
ALL_RIGHTS = lib.RIGHT_COMMANDS | lib.RIGHT_CALLERS | lib.RIGHT_WORK | lib.RIGHT_OPERATE
RIGHTS = {
    "read": 0,
    "client": lib.RIGHT_COMMANDS,
    "worker": lib.RIGHT_COMMANDS | lib.RIGHT_WORK,
    "gateway": lib.RIGHT_COMMANDS | lib.RIGHT_CALLERS,
    "operator": ALL_RIGHTS,
}
"""The rights that a token has, by its role."""
NEEDS = {
    "gateway": lib.RIGHT_CALLERS,
    "read": 0,
    "worker": lib.RIGHT_WORK,
    "operator": lib.RIGHT_OPERATE,
}
"""The right that a system request needs, by the role that its class names."""
ATTRIBUTED = operator_requests.CallAsOperator, operator_requests.Correct, job_requests.StartJob
"""The requests that say who made them and why, which the audit log records."""
IN_BULK = tuple(
    map(
        message_version,
        (
            operator_requests.Correct,
            operator_requests.PrepareRows,
            effect_requests.RetryEffects,
            effect_requests.GiveUpEffects,
        ),
    )
)
"""The requests that `set --from` and `effects` send by the thousand, which would push all else out
of the audit log. If the record of such a request equals the previous one, it is only counted, and
the count is reported every REPEATS_NS."""
REPEATS_NS = 5_000_000_000
STRING_HEADS = {0xD9: 2, 0xDA: 3, 0xDB: 5}
"""The length of a msgpack string's header, by its first byte. For other first bytes, the header is
that byte alone."""
CONTROLS = {
    value: name.removeprefix("CONTROL_").lower()
    for name, value in vars(slots).items()
    if name.startswith("CONTROL_")
}
"""The names of the control requests, by their tags."""


def write_tokens(limits: CData, tokens: Sequence[Token], keys: MemberKeys) -> None:
    """Fill in the part of a `struct gateway_limits` that authorization.c reads."""
    limits.tokens_count = len(tokens)
    for index, token in enumerate(tokens):
        native, secret = limits.tokens[index], token.secret.encode()
        reason = (
            f"the token {token.name} has the role {token.role}, which may only {ROLES[token.role]}"
        )
        denial = msgspec.msgpack.encode(requests.Denied(reason))
        # C refuses requests by itself, so it gets the refusal ready-made, as text and as a message.
        native.length, native.bytes = len(secret), secret
        native.lacks = ALL_RIGHTS & ~RIGHTS[token.role]
        native.reason_length, native.reason = len(reason), reason.encode()
        native.denial_length, native.denial = len(denial), denial
        native.secret = secret_frame(keys.secret_for(token.secret))
    limits.open_secret = secret_frame(keys.secret_for(NO_TOKEN))
    limits.denial_number = message_version(requests.Denied)
    limits.query_as_number = message_version(QueryAs)
    limits.live_query_number = message_version(TrackQuery)
    # Each class of system request has a number. If the class names no role, then as a command it is
    # for operators, and as a query for anyone who may read.
    for number in range(1, len(limits.system_command_needs)):
        limits.system_command_needs[number] = NEEDS[requests.ROLES.get(number, "operator")]
        limits.system_query_needs[number] = NEEDS[requests.ROLES.get(number, "read")]
    # As a command, number 0 does nothing. As a query it shows an actor's fields, whoever the caller is.
    limits.system_query_needs[0] = lib.RIGHT_OPERATE


@define(eq=False)
class Tokens:
    """The tokens of a running gateway."""

    fixed: tuple[Token, ...]
    """The tokens that do not come from the file."""
    from_file: tuple[Token, ...] = ()
    path: Path | None = None
    """The file to reload, if any."""
    report: Callable[[dict[str, Any]], None] = lambda _: None
    keys: MemberKeys = field(factory=MemberKeys.decode)
    keep: Callable[[tuple[Token, ...]], None] = lambda _: None
    """A function that receives the file's tokens after each reload."""
    is_file_unusable: bool = field(default=False, init=False)
    """Whether the file is missing or has an error, so that its earlier tokens are still valid."""
    _loaded: tuple[int, int, int] | None = field(default=None, init=False)
    """The stamp of the file when it was last read. A stamp changes when the file does."""
    _polled: tuple[int, int, int] | None = field(default=None, init=False)
    """The stamp of the file at the last poll."""
    _poll_ns: int = field(default=0, init=False)
    _repeated: dict[str, Any] = field(factory=dict[str, Any], init=False)
    """The record of the last bulk request, which `_repeats` further requests have equaled."""
    _repeats: int = field(default=0, init=False)
    _repeats_due_ns: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        if self.path is not None:
            # The file may have changed since the replica's start, if this process was restarted.
            self._reload(self.path)

    @property
    def active(self) -> tuple[Token, ...]:
        """All tokens. If two share a secret, the later one, from the file, takes precedence."""
        return *self.fixed, *self.from_file

    def poll(self, gateway: CData, now_ns: int) -> None:
        """Report the audited requests, and reload a changed file. Call it several times a second."""
        self.report_audited(gateway)
        if now_ns >= self._repeats_due_ns:
            self._repeats_due_ns = now_ns + REPEATS_NS
            self.report_repeats()
        if self.path is None or now_ns < self._poll_ns:
            return
        self._poll_ns = now_ns + POLL_NS
        previous_stamp = self._polled
        self._polled = file_stamp(self.path)
        # Reload only once the file has stayed the same for two polls. A file that is still being
        # written might end in the middle of a secret.
        if self._polled != previous_stamp or self._polled == self._loaded:
            return
        has_changed = self._reload(self.path)
        if has_changed:
            limits = ffi.new("struct gateway_limits *")
            write_tokens(limits, self.active, self.keys)
            lib.gateway_set_tokens(gateway, limits)
            names = ", ".join(f"{token.name} ({token.role})" for token in self.from_file)
            self.report({"notice": f"Reloaded the tokens in {self.path}: {names}."})

    def _reload(self, path: Path) -> bool:
        """Read the token file, and return whether the tokens have changed."""
        self._loaded = file_stamp(path)
        previous_tokens = self.from_file
        try:
            self.from_file = read_token_file(path, lambda text: self.report({"warning": text}))
        except OperatorError as error:
            self.is_file_unusable = True
            self.report({"warning": f"{error} {PREVIOUS_TOKENS_STAY}"})
        else:
            self.is_file_unusable = False
        self.keep(self.from_file)
        return self.from_file != previous_tokens

    def add_keys(self, encoded: bytes) -> None:
        """Take the keys that another member knows, and have the supervisor store any new ones."""
        if self.keys.merge(encoded):
            self.report({"member_keys": self.keys.encode().hex()})

    def answer_challenges(self, gateway: CData, serves: str) -> None:
        """Prove to the clients that have asked that this is the member which advertises `serves`."""
        report = lib.gateway_report(gateway)
        tokens = [*(token.secret for token in self.active), NO_TOKEN]
        for index in range(report.challenged):
            challenge = bytes(ffi.buffer(report.challenges[index].bytes))
            proof = self.keys.answer(challenge, tokens, serves)
            frame = b"" if proof is None else Proof(proof).encode()
            lib.gateway_prove(gateway, index, frame, len(frame))
        report.challenged = 0
        lib.gateway_flush(gateway)

    def report_audited(self, gateway: CData) -> None:
        """Collect and report the requests that authorization.c has recorded."""
        report = lib.gateway_report(gateway)
        records: list[dict[str, Any]] = []
        for index in range(report.audited):
            request = report.audit[index]
            token = self.active[int(request.token)]
            frame = ffi.buffer(request.frame, request.length)
            identity = {
                "token": token.name,
                "role": token.role,
                "permitted": bool(request.permitted),
            }
            with reporting("A record of the audit log"):
                record = identity | {"request": describe(bytes(frame))}
                if record == self._repeated:
                    self._repeats += 1
                    continue
                # The last field of a system request's header is its number.
                if request.permitted and COMMAND.unpack_from(frame)[-1] in IN_BULK:
                    records += self._take_repeats()
                    self._repeated = record
                records.append(record)
        if report.unaudited:  # The number of requests for which C had no room.
            records.append({"unrecorded": report.unaudited})
        report.audited = report.unaudited = 0
        if records:
            self.report({"audit": records})

    def report_repeats(self) -> None:
        """Report the requests that have only been counted so far."""
        if records := self._take_repeats():
            self.report({"audit": records})

    def _take_repeats(self) -> list[dict[str, Any]]:
        """End the series of equal requests. Return a record with their count, if there were any."""
        records = [self._repeated | {"count": self._repeats}] if self._repeats else []
        self._repeated = {}
        self._repeats = 0
        return records


def describe(frame: bytes) -> str:
    """Return what a request asks for, from its first bytes. The fields of an app's messages are
    left out."""
    # `tag` is the id of the app's message, the kind of a control request, or SYSTEM. Only in the
    # last case does `number` say which system request this is.
    _, kind, tag, _, _, _, key_bytes, number = COMMAND.unpack_from(frame)
    if kind == SlotType.OPEN:
        return "open a session for a caller"
    if kind == SlotType.SUBSCRIBE:
        return "subscribe to private events"
    key, body = frame[COMMAND.size :][:key_bytes], frame[COMMAND.size + key_bytes :]
    if kind == slots.CONTROL:
        return f"{CONTROLS.get(tag, tag)} {body.decode(errors='replace')}".removesuffix(" {}")
    if tag != requests.SYSTEM:
        return f"command {tag}" if kind == SlotType.COMMAND else f"query {tag} for a caller"
    if not number:
        return f"inspect {body.decode(errors='replace')} {key.decode(errors='replace')}"
    cls = requests.REQUESTS.get(number)
    if cls in ATTRIBUTED:
        action, by, reason = (_text_in(body, name) for name in ("action", "by", "reason"))
        return f"{action or cls.__name__} by {by}: {reason}"
    # A request that names no role is an operator's command, so record its fields too.
    if cls is not None and number not in requests.ROLES:
        # The request may be cut off, or malformed.
        with contextlib.suppress(msgspec.MsgspecError, ValueError):
            return repr(msgspec.msgpack.decode(body, type=cls))
    return f"system request {number}" if cls is None else cls.__name__


def _text_in(request_start: bytes, name: str) -> str:
    """Return the first string field of this name in a request. Only the request's first bytes are
    known, so the value may be cut off."""
    # The value follows its encoded name. If the name is missing, a zero byte reads as length 0.
    _, _, after_name = request_start.partition(msgspec.msgpack.encode(name))
    value = after_name or b"\0"
    head_bytes = STRING_HEADS.get(value[0], 1)
    # A short string has its length in the low five bits of its first byte.
    length = int.from_bytes(value[1:head_bytes]) if head_bytes > 1 else value[0] & 0x1F
    return value[head_bytes:][:length].decode(errors="replace")
