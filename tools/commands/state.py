"""`leftfold state`: one actor's state as JSON, now or at any position of a log.

A running replica is sent a query, which is linearizable and leaves no trace in the log. Otherwise
the directory's log is replayed to the position from the nearest snapshot, without writing to the
directory.
"""

import difflib
import sys
from contextlib import redirect_stdout
from itertools import islice
from pathlib import Path
from uuid import UUID

import msgspec

from ...actors import App
from ...actors.errors import Rejected
from ...actors.fields.text_keys import Key
from ...actors.machine.machine import Machine
from ...actors.machine.requests.inspection import PATH_SEPARATOR, describe
from ...actors.machine.requests.typed_keys import key_from_text, unquoted
from ...actors.protocol.plain_text import json_for_terminals
from ...actors.protocol.slot_layout import Status
from ...actors.schema.routes import ActorType, encode_key
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.protocol import client_frames as frames
from ...runtime.replica.identity import load_identity
from ..exit_codes import EXIT_OPERATOR
from ..history.builds import builds_of
from ..history.cluster_log import choose_replica
from ..history.decoding import Line
from ..history.fold import check_index, fold, restart_in_environment_of
from ..history.kept_state import choose_log
from ..history.log_position import POSITION
from ..history.log_reader import open_history
from ..history.moment import position_at, reach_of
from ..history.refused_builds import leave_out_refused
from ..replicas.admin_client import Address, AdminClient, address_of, is_running
from ..replicas.find_cluster import find_cluster
from ..replicas.find_leader import find_leader, leader_behind
from ..terminal.spellings import Connect, Directory

KEYS_COMPARED_MAX = 100_000
"""How many keys are searched for one that resembles the key of a missing actor."""
MISSING = "was never created, or is deleted"
NOT_REACHED = "no command has reached "
"""How a replica's answer for a missing actor begins, even for one that was deleted."""


def state(
    actor: str,
    key: str,
    path: str = "",
    /,
    *,
    directory: Directory = None,
    address: Connect = None,
    at: str | None = None,
    before: str | None = None,
    app: str | None = None,
) -> int:
    """Print the state of one actor as JSON, from a running replica or at any position in a log.

    Parameters
    ----------
    actor
        The actor's class.
    key
        The actor's key. Write a key of type bytes in hexadecimal.
    path
        Print only the value at this path, such as `world.players["ann"]`. An object that the value
        shares with the rest of the actor appears as a `$ref`: extend the path to look inside it.
    directory
        The data directory of a replica, or of `leftfold up`. If the replica is running, the state
        comes from the leader. If it is stopped, or you pass --at, the log is replayed. Default: the
        project's.
    address
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    at
        Show the state after INDEX or INDEX.ORDINAL, or at a time such as 14:00 or '2026-12-23
        14:00'. Default: the end of the log.
    before
        Read the state saved before a release. Identify the release by build, log index or `last`;
        see `leftfold kept`.
    app
        Replay all entries with this app, as module:attribute. Default: the build that was active at
        each entry.
    """
    for flag, value in (("--at", at), ("--before", before)):
        if address is not None and value is not None:
            raise OperatorError(
                f"{flag} needs the log of a directory: use --dir instead of --connect, or omit {flag}."
            )
    if before is not None:
        directory = choose_log(directory, before)
    target = find_cluster(directory, address)
    # A replica that is starting or stuck cannot answer, but its log can be read.
    is_unready = not address and is_running(target.directory) and not address_of(target.directory)
    if at is None and not target.is_stopped and not is_unready:
        addresses = target.addresses()
        if len(addresses) == 1:
            leader = leader_behind(addresses[0])
        else:
            leader, _ = find_leader(addresses)
        is_exact = True
        described = _ask(leader, actor, key, path, _app_for_keys(app, address, target.directory))
    else:
        with redirect_stdout(sys.stderr):  # The app may print.
            described, is_exact = _replay(directory, actor, key, path, at, app)
    text = msgspec.json.format(msgspec.json.encode(described), indent=2)
    sys.stdout.buffer.write(json_for_terminals(text) + b"\n")
    sys.stdout.buffer.flush()
    return 0 if is_exact else EXIT_OPERATOR


def actor_named(app: App, name: str) -> ActorType:
    """The actor type with this name. Raises an OperatorError that lists the known ones."""
    known = {actor.name: actor for actor in app.actor_types.values() if not actor.is_keyless}
    if name in known:
        return known[name]
    close = difflib.get_close_matches(name, known, 1)
    remedy = f"did you mean {close[0]}?" if close else f"it has {', '.join(sorted(known))}."
    raise OperatorError(f"The app has no actor {name}: {remedy}")


def parse_key(actor: ActorType, text: str) -> Key:
    """Convert a key from the command line to the actor's key type."""
    try:
        key = key_from_text(actor, text)
        encode_key(actor.key, key)
        return key
    except (ValueError, OverflowError) as error:
        if actor.has_text_keys:
            raise OperatorError(f"{text!r} is not a key of {actor.name}: {error}.") from None
        forms: dict[type, str] = {int: "a 64-bit integer", UUID: "a UUID"}
        wanted = forms.get(actor.key, "bytes in hexadecimal")
        raise OperatorError(f"{text!r} is not a key of {actor.name}: write {wanted}.") from None


# A directory


def _replay(
    directory: Path | None, actor: str, key: str, path: str, at: str | None, app: str | None
) -> tuple[Line, bool]:
    """Replay the log to `at`. Return the actor's description, and False if a replay with the log's
    own builds has warned of different results."""
    replica = choose_replica(directory)
    history = open_history(replica, reach_of(at))
    index, ordinal = position_at(history, at)
    if at is not None and not POSITION.fullmatch(at):
        # `at` is a time. The restart below may change the time zone, so pass on the entry instead.
        at = str(index)
    options = {"dir": replica, "at": at, "app": app}
    flags = [f"--{name}={value}" for name, value in options.items() if value is not None]
    # A replay needs the replica's environment, such as its hash seed. Unless this process has that
    # already, the command starts over there with these arguments.
    restart_in_environment_of(history.identity, ["state", *flags, "--", actor, key, path])
    builds = builds_of(history, app)
    check_index(history, index)
    try:  # Reject a wrong name now, not after a long replay.
        _check_name(builds.at(index), actor, key)
    except OperatorError:
        # The name may have been checked against a build that the cluster refused, and that never
        # ran. Finding the refused builds can take a replay too, so it waits until a check fails.
        leave_out_refused(builds, history, index, index)
        _check_name(builds.at(index), actor, key)
    machine = fold(history, builds.app, index, ordinal, builds.load)
    builds.warn_if_not_local(machine.build)
    machine.warn()
    type_ = actor_named(machine.app, actor)
    parsed = parse_key(type_, key)
    instances = machine.state.actors[type_.id]
    # Parsing removes the quotes around a key. If only the key as it was typed exists, the quotes
    # are part of it.
    if isinstance(parsed, str) and parsed.encode() not in instances and key.encode() in instances:
        parsed = key
    try:
        described = describe(type_, type_.encode_key(parsed), machine.state, path)
    except KeyError:
        raise OperatorError(_missing_actor_message(machine, type_, parsed, at)) from None
    except Rejected as mistake:
        raise OperatorError(f"The path leads nowhere: {mistake.reason}.") from None
    position = {"index": index, "ordinal": ordinal, "time_ns": machine.state.time_ns}
    is_exact = app is not None or not history.has_warned
    return described | position, is_exact


def _check_name(app: App | None, actor: str, key: str) -> None:
    if app is not None:
        parse_key(actor_named(app, actor), key)


def _missing_actor_message(machine: Machine, actor: ActorType, key: Key, at: str | None) -> str:
    where = f"at {at}" if at else "at the end of the log"
    instances = machine.state.actors[actor.id]
    close: list[str] = []
    if isinstance(key, str):
        keys = [encoded.decode() for encoded in islice(instances, KEYS_COMPARED_MAX)]
        close = difflib.get_close_matches(key, keys, 1)
    count = len(instances)
    others = "there is 1 other." if count == 1 else f"there are {count} others."
    remedy = f"did you mean {close[0]!r}?" if close else others
    return f"{actor.name} {key!r} {MISSING}, {where}: {remedy}"


# A running replica


def _app_for_keys(app: str | None, address: str | None, directory: Path) -> App | None:
    """The app, which knows the type of the keys; None if it cannot be imported here."""
    if app is not None:
        return load_app(app)
    if address is not None:
        return None
    try:
        return load_app(load_identity(directory).app)
    except OperatorError:
        return None


def _ask(address: Address, actor: str, key: str, path: str, app: App | None) -> Line:
    """Ask a running replica for the actor. If the key's encoding is in doubt, as it is without the
    app, each possible one is tried."""
    if app is not None:
        type_ = actor_named(app, actor)
        keys = [encode_key(type_.key, parse_key(type_, key))]
    else:
        keys = _possible_keys(unquoted(key))
    if unquoted(key) != key:
        keys.append(key.encode())  # The quotes may be part of the key.
    request = f"{actor}{PATH_SEPARATOR}{path}" if path else actor
    with AdminClient(address) as client:
        answer = client.inspect(request, keys[0])
        # If no encoding finds the actor, the answer for the first one is reported.
        for alternative_key in keys[1:]:
            if answer.status != Status.NO_SUCH_ACTOR:
                break
            alternative_answer = client.inspect(request, alternative_key)
            if alternative_answer.status != Status.NO_SUCH_ACTOR:
                answer = alternative_answer
    if answer.status != Status.OK:
        raise OperatorError(_error_message(answer))
    described: Line = msgspec.json.decode(answer.body)
    return described | {"index": answer.index}


def _possible_keys(text: str) -> list[bytes]:
    """The keys that `text` may stand for if the key type is unknown: string, integer or bytes."""
    keys = [text.encode()]
    try:
        keys.append(encode_key(int, int(text)))
    except ValueError, OverflowError:
        pass
    try:
        keys.append(bytes.fromhex(text.replace("-", "")))  # A UUID too.
    except ValueError:
        pass
    return keys


def _error_message(answer: frames.Answer) -> str:
    text = frames.failure_text(answer.body)
    if answer.status == Status.NO_SUCH_ACTOR and text.startswith(NOT_REACHED):
        return f"{text.removeprefix(NOT_REACHED)} {MISSING}."
    if answer.status == Status.REJECTED:
        return f"The path leads nowhere: {text}."
    message = text[:1].upper() + text[1:]
    if answer.status == Status.REPLY_TOO_LARGE:
        return f"{message}: `leftfold state --dir DIR --at {answer.index}` prints it, and a path prints a part."
    return f"{message}."
