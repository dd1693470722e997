"""`leftfold effects`: list the effects that are pending or were given up; retry or abandon them.

An *effect* is a task that an actor has started and a worker runs. It is *pending* until its actor
has the result. An effect that was *given up* gets no more attempts. The cluster keeps such effects
in a separate list if their actor has no method for the result. The two lists have separate
requests, so most functions here choose between them.

The command has three routes: `_list` without an action, `_change_one` for an action on one key, and
`_change_class` for an action on `all`.
"""

import json as json_module
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Annotated

import attrs
from cyclopts import Parameter

from ...actors.effect import RECEIVER_SCOPE
from ...actors.errors import Rejected
from ...actors.limits import SECOND_NS
from ...actors.machine.requests.effect_rows import backlog_warning
from ...actors.message import Command
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages import effect_requests
from ...actors.system_messages import system_requests as requests
from ...actors.system_messages.effect_requests import EFFECT_KEYS_MAX, EffectCount
from ...actors.system_messages.system_requests import NO_KEY, Affected, EffectRow
from ...runtime.client import BlockingClient
from ...runtime.errors import OperatorError
from ...runtime.protocol.restore_point import AWAITS_PURPOSE
from ..exit_codes import EXIT_OPERATOR, require_whole_list
from ..replicas.effect_lists import all_keys, first_rows
from ..replicas.find_cluster import find_cluster
from ..replicas.system_client import system_client
from ..terminal.log_lines import time_text
from ..terminal.option_ranges import between
from ..terminal.plurals import counted
from ..terminal.progress_bar import progress
from ..terminal.spellings import Directory

WAITS_FOR = {
    "ready": "a worker",
    "running": "its result",
    "paused": "its next attempt",
    "finished": "its actor, which is quarantined or has failed to take the result (`leftfold parked`)",
    "given up": "--retry or --discard",
}
"""What an effect waits for, by its phase."""
PAUSED_SCOPES = {
    "class": "its class",
    "group": "its group",
    RECEIVER_SCOPE: "its URL, which answered 429",
}
"""What is paused, by the `held_by` of an effect that a pause holds back."""
RECIPIENT_ADVICE = (
    "A 429 pauses all webhooks with the same URL and headers. If the provider limits each recipient, "
    'have the app name the recipient in a header, as in `headers={"X-Recipient": id}`.'
)
LISTED_MAX = 100
MAY_HAVE_RUN = "may already have run: an attempt can reach the other side and still fail."

Bulk = Callable[[list[str]], Command[Affected]]
"""A request class that changes the effects with the given keys."""


def effects(
    *,
    directory: Directory = None,
    connect: str | None = None,
    retry: str = "",
    give_up: str = "",
    discard: str = "",
    effect_class: Annotated[str, Parameter(name="--class")] = "",
    given_up: bool = False,
    limit: Annotated[int, between(1, 1_000_000)] | None = None,
    json: bool = False,
) -> int:
    """List the effects that have no result yet, oldest first, and those that were given up.

    An effect that is given up is kept if its actor has no @on_result method for it. It may already
    have run, so a retry has the same key.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    retry
        Retry the effect with this key now, even if it was given up. With --class, pass `all` to
        retry every effect of that class that is waiting for its next attempt.
    give_up
        Stop retrying the effect with this key. Its actor receives GaveUp as the result. With
        --class, `all` gives up every effect of that class.
    discard
        Forget the given-up effect with this key. With --class, `all` forgets every given-up effect
        of that class.
    effect_class
        Select only the effects of this class. Required with `all`.
    given_up
        List only the effects that were given up. With `--retry all`, retry the given-up effects
        instead of the waiting ones.
    limit
        The maximum number to list. Default: 100, and the exit code is 1 if there are more.
    json
        Print one JSON object.
    """
    actions = {"retry": retry, "give-up": give_up, "discard": discard}
    chosen = [(action, key) for action, key in actions.items() if key]
    if len(chosen) > 1:
        raise OperatorError(f"Give either --{chosen[0][0]} or --{chosen[1][0]}.")
    if give_up and given_up:
        raise OperatorError("To forget effects that were given up, use --discard.")
    connect = find_cluster(directory, connect).address_list(changes=bool(chosen))
    with system_client(connect) as client:
        if not chosen:
            rows_max = limit or LISTED_MAX
            left_out = _list(client, effect_class, rows_max, only_given_up=given_up, as_json=json)
            require_whole_list(is_cut_short=left_out > 0, limit=limit)
            return 0
        [(action, key)] = chosen
        if key == "all":
            fields, text = _change_class(client, action, effect_class, given_up=given_up)
        else:
            fields, text = _change_one(client, action, key)
    print(json_module.dumps(fields) if json else text)
    return EXIT_OPERATOR if fields.get("left") else 0


def _change_one(client: BlockingClient, action: str, key: str) -> tuple[dict[str, object], str]:
    """Apply the action to one effect, and return the outcome as JSON fields and as text. A retry
    looks among the pending effects first, and then among those that were given up."""
    if action == "discard":
        if client.ask(NO_KEY, effect_requests.DiscardGivenUp([key])).count:
            return {"key": key}, f"Effect {key} is discarded."
        raise OperatorError(f"No effect {key} was given up and kept: see `leftfold effects`.")
    if action == "give-up":
        if client.ask(NO_KEY, requests.GiveUpEffect(key)).changed:
            return {"key": key}, f"Effect {key} will not be retried."
    else:
        text = f"Effect {key} will be retried by the next free worker"
        try:
            if client.ask(NO_KEY, requests.RetryEffect(key)).changed:
                return {"key": key}, f"{text}, unless a running attempt succeeds first."
            if client.ask(NO_KEY, effect_requests.RetryGivenUp([key])).count:
                text += f". It had been given up, and {MAY_HAVE_RUN}"
                return {"key": key, "may_have_run": True}, text
        except Rejected as rejected:
            raise OperatorError(f"Effect {key} cannot be retried: {rejected.reason}.") from None
    raise OperatorError(f"No effect {key} is waiting for a result: see `leftfold effects`.")


def _change_class(
    client: BlockingClient, action: str, name: str, *, given_up: bool
) -> tuple[dict[str, object], str]:
    """Apply the action to all effects of the class `name`, and return the outcome as JSON fields
    and as text. The field `left` counts the given-up effects that could not be retried."""
    count = _find_class(_counts(client), name)
    # Choose the list to act on, and the request that changes a batch of its effects.
    request: Bulk
    if given_up or action == "discard":
        listing, total = effect_requests.ListGivenUp, count.given_up
        request = (
            effect_requests.RetryGivenUp if action == "retry" else effect_requests.DiscardGivenUp
        )
    else:
        listing, total = effect_requests.ListEffectsOf, count.pending
        request = (
            effect_requests.RetryEffects if action == "retry" else effect_requests.GiveUpEffects
        )
    keys = all_keys(client, partial(listing, count.message_id), total)
    changed = _ask_in_batches(client, request, keys)
    changed_text = counted(changed, f"{name} effect")
    if action == "give-up":
        return {"given_up": changed}, f"{changed_text} will not be retried."
    if action == "discard":
        return {"discarded": changed}, f"Discarded {changed_text}."
    text = f"{changed_text} will be retried by the next free workers."
    if not given_up:
        hint = f" To retry the {count.given_up:,} given up, add --given-up."
        return {"retried": changed}, text + (hint if count.given_up else "")
    if changed:
        text += f" Each had been given up, and {MAY_HAVE_RUN}"
    if left := len(keys) - changed:
        text += f"\n{left:,} cannot be retried: `leftfold effects --given-up` says why."
    return {"retried": changed, "left": left, "may_have_run": True}, text


def _ask_in_batches(client: BlockingClient, request: Bulk, keys: list[str]) -> int:
    """Send the request for all these keys, and return how many effects it has changed."""
    changed = 0
    with progress("Changing", len(keys), "effects") as advance:
        for start in range(0, len(keys), EFFECT_KEYS_MAX):
            advance(start)
            # The cluster rejects a batch of a single effect that cannot be retried.
            with suppress(Rejected):
                changed += client.ask(NO_KEY, request(keys[start : start + EFFECT_KEYS_MAX])).count
    return changed


def _counts(client: BlockingClient) -> list[EffectCount]:
    return client.query(NO_KEY, effect_requests.CountEffects()).classes


def _find_class(counts: list[EffectCount], name: str) -> EffectCount:
    for count in counts:
        if count.name == name:
            return count
    problem = f"The app has no effect class {name}" if name else "`all` needs --class"
    names = ", ".join(sorted(count.name for count in counts))
    raise OperatorError(f"{problem}. " + (f"Choose from: {names}." if names else "There are none."))


def _list(
    client: BlockingClient, name: str, limit: int, *, only_given_up: bool, as_json: bool
) -> int:
    """Print up to `limit` pending effects and up to `limit` given-up ones, and return how many are
    left out. `name` selects one class of effects, unless it is empty."""
    overview = client.query(NO_KEY, effect_requests.CountEffects())
    counts = overview.classes
    listing = requests.ListEffects
    if name:
        counts = [_find_class(counts, name)]
        listing = partial(effect_requests.ListEffectsOf, counts[0].message_id)
    # `rows` are the pending effects, and `kept` those that were given up.
    rows, total = (list[EffectRow](), 0) if only_given_up else first_rows(client, listing, limit)
    kept, kept_total = _first_given_up(client, counts, limit)
    warnings = [backlog_warning(count) for count in counts if count.outlasts_period]
    if overview.awaits_purpose:  # A restored cluster runs no effect until `leftfold restored`.
        warnings.append(AWAITS_PURPOSE)
    left_out = total + kept_total - len(rows) - len(kept)
    if as_json:
        listed = {"total": total, "effects": [*map(attrs.asdict, rows)]}
        if kept_total or only_given_up:
            listed |= {"given_up_total": kept_total, "given_up": [*map(attrs.asdict, kept)]}
        if warnings:
            listed |= {"warnings": warnings}
        print(json_module.dumps(listed, indent=2))
        return left_out
    if only_given_up and not kept:
        print("No given-up effects are kept.")
    elif not only_given_up and not rows:
        print("No effects are pending.")
    _show(rows, total, "are pending")
    if any(row.held_by == RECEIVER_SCOPE for row in rows):
        print(RECIPIENT_ADVICE)
    if kept:
        print(f"Given up. Each {MAY_HAVE_RUN}")
        _show(kept, kept_total, "were given up")
    for warning in warnings:
        print(warning)
    return left_out


def _first_given_up(
    client: BlockingClient, counts: list[EffectCount], limit: int
) -> tuple[list[EffectRow], int]:
    """Return up to `limit` given-up effects, class by class, and their total number. For a class
    that is listed, the number comes from the listing, since `counts` may be out of date by then."""
    rows: list[EffectRow] = []
    total = 0
    for count in counts:
        class_total = count.given_up
        if class_total and len(rows) < limit:
            request = partial(effect_requests.ListGivenUp, count.message_id)
            class_rows, class_total = first_rows(client, request, limit - len(rows))
            rows += class_rows
        total += class_total
    return rows, total


def _waits_for(row: EffectRow) -> str:
    if row.held_by == "rate":
        return "its turn at the rate of its class"
    if row.held_by:
        until = time_text(row.held_until_ns / SECOND_NS)
        return f"a pause of {PAUSED_SCOPES[row.held_by]}, until {until}"
    return WAITS_FOR[row.phase]


def _show(rows: list[EffectRow], total: int, state: str) -> None:
    """Print plain lines: a table in a narrow terminal would truncate the key that people copy."""
    for row in rows:
        since = time_text(row.started_ns / SECOND_NS)
        print(f"{row.key}  {row.effect} of {one_line(row.actor)}")
        print(f"    since {since}, attempts: {row.attempts}, waits for {_waits_for(row)}")
        if row.last_error:
            print(f"    last error: {one_line(row.last_error)}")
        if row.obstacle:
            print(f"    cannot be retried: {row.obstacle}")
    if total > len(rows):
        print(f"{total - len(rows)} more {state}: see --limit.")
