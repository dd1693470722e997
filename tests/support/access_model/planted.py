"""Bugs to plant in the product, which the histories must find without a case written for them.

A bug names the steps that tend to reveal it, and the apps in which they can. Every seed may draw those,
but choosing them lets a few seeds suffice.
"""

from collections.abc import Callable
from contextlib import contextmanager
from itertools import count
from math import inf
from typing import NamedTuple
from unittest import mock

from attrs import evolve

from leftfold.actors import context
from leftfold.actors.access import Admits, private_events
from leftfold.actors.checks import mistakes
from leftfold.actors.checks.mistakes import declarations, open_access
from leftfold.actors.clock.read_time import ReadTime
from leftfold.actors.fields import untyped_values
from leftfold.actors.fields.constraints import Constraint
from leftfold.actors.machine import machine, transaction_context
from leftfold.actors.machine.execution import Executor
from leftfold.actors.machine.requests import access_verdicts, system
from leftfold.actors.machine.requests.access_verdicts import AccessRequests
from leftfold.actors.machine.requests.tracked_queries import TrackedQueries
from leftfold.actors.machine.requests.web_requests import WebRequests
from leftfold.actors.machine_state.first_events import FirstEvents
from leftfold.actors.machine_state.wills import Wills
from leftfold.actors.protocol.rules import Rules
from leftfold.actors.replies.reply_filter import ReplyFilter
from leftfold.actors.system_messages.web_requests import Existence, FindActor
from leftfold.runtime.client import asyncio_client, callers
from leftfold.runtime.consensus.read_times import ReadTimes
from leftfold.runtime.logic import reads
from leftfold.runtime.protocol.read_time_slots import NeededTime
from leftfold.runtime.web.access import login_memory, logins, own_list
from leftfold.runtime.web.access.actor_quota import ActorQuota
from leftfold.runtime.web.access.gate import UNMARKED_WILL, Gate
from leftfold.runtime.web.access.policy import Policy, Verdict
from leftfold.runtime.web.access.principal import Principal
from leftfold.runtime.web.access.user_reserve import UserReserve
from leftfold.runtime.web.events import event_stream
from leftfold.runtime.web.http import server_sent_events
from leftfold.runtime.web.http.http_api import HttpApi
from leftfold.runtime.web.http.http_call import HttpCall
from leftfold.runtime.web.http.proxies import TrustedProxies
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.pages.browser_connection import BrowserConnection
from leftfold.runtime.web.pages.presence import Presence
from leftfold.runtime.web.process import WebServer
from leftfold.runtime.web.wire.browser_protocol import ABSENT, PRESENT

from . import apps, steps
from .histories import SEEDS_PER_APP
from .model import FUNCTIONS, OPEN_RULES

PLANTED = {}


class Bug(NamedTuple):
    plant: Callable
    """Returns a context manager."""
    steps: tuple = ()
    shows_in: Callable = lambda old, new: True
    """Takes the rules of a class in the first two builds."""

    def seeds(self):
        """One for each suitable app."""
        for number in count():
            old, new, *_ = apps.draw_releases(number)
            if any(self.shows_in(old[cls], new[cls]) for cls in apps.CLASSES):
                yield number * SEEDS_PER_APP


def planted(*revealing_steps, **options):
    def add(plant):
        PLANTED[plant.__name__] = Bug(plant, revealing_steps, **options)
        return plant

    return add


def wrapped(cls, name, wrapper):
    """Replace a method by a function that takes the original as its first argument."""
    original = getattr(cls, name)
    return mock.patch.object(cls, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))


# Kinds of apps


def _is_for_guests(old, _):
    return "say" in old.exposed and old.for_method("say") == "anyone"


def _is_for_owners(old, _):
    return "say" in old.exposed and old.for_method("say") == "owner"


def _has_current_audience(old, _):
    return "Said" in old.exposed and old.is_current


def _has_guarded_presence(old, _):
    return "leave" in old.exposed and old.leaves and old.for_method("leave") in FUNCTIONS


def _withdraws_and_opens(old, new, method="say"):
    is_opened = old.for_method(method) in FUNCTIONS and new.for_method(method) in OPEN_RULES
    return is_opened and method in old.exposed - new.exposed


def _withdraws_and_opens_presence(old, new):
    return old.leaves and _withdraws_and_opens(old, new, "leave")


def _withdraws_open_will(old, new):
    """A will whose method is marked as leaving may still run."""
    methods = {"say"} if new.leaves else {"say", "leave"}
    withdrawn = methods & (old.exposed - new.exposed)
    return any({old.for_method(each), new.for_method(each)} <= {*OPEN_RULES} for each in withdrawn)


def _has_audience_by_sender(old, _):
    """The names that are stored with an event of "others" already leave its sender out."""
    return {"say", "Said"} <= old.exposed and old.for_events in ("sender_too", "from_staff")


def _nests_guarded_query(old, _):
    has_default = old.relays == "guarded" and old.style % 2
    return has_default and {"peek", "quote"} <= old.exposed and old.for_method("read") in FUNCTIONS


def _launches_events(old, new):
    is_changed = old.for_events != new.for_events and old.for_events in FUNCTIONS
    return is_changed and "Said" in new.exposed - old.exposed


# Bugs of version 0.7.0


@planted(steps.reuse_session)
def guest_continues_a_users_session():
    return mock.patch("leftfold.runtime.web.access.principal.alias_of", lambda session: session)


@planted(steps.anticipate_session)
def guest_takes_a_session_before_its_user():
    return guest_continues_a_users_session()


@planted(steps.revoke)
def new_token_hides_a_refusal():
    async def check_the_last_token(check, watch):
        checked = None
        while checked != watch.token:
            checked = watch.token
            try:
                principal = await watch.logins.check(checked, watch.request, may_recall=False)
            except logins.LoginFailed:
                principal = None
        last = mock.Mock(config=watch.logins.config, check=mock.AsyncMock(return_value=principal))
        with mock.patch.object(watch, "logins", last):
            await check(watch)

    return wrapped(logins.LoginWatch, "_check", check_the_last_token)


@planted(steps.release, steps.roll_back)
def only_a_new_schema_reconnects():
    return mock.patch.object(Policy, "__ne__", lambda self, other: False)


@planted(steps.talk_and_catch_up)
def history_trusts_the_stored_audience():
    return mock.patch.object(event_stream, "is_from_class", lambda audience: False)


@planted(steps.fail_login_service)
def login_error_is_printed():
    return mock.patch.object(logins, "_describe", repr)


@planted(steps.guess_idempotency_key)
@contextmanager
def guest_supplies_the_reply_for_a_key():
    any_session_counts = mock.patch.object(WebRequests, "_is_own", lambda *_: True)
    with guest_takes_a_session_before_its_user(), any_session_counts:
        yield


@planted(steps.fill_timers)
def guests_take_all_timers():
    return mock.patch.object(UserReserve, "applies_to", lambda self, principal: False)


@planted(steps.release, shows_in=_is_for_guests)
def guests_leave_with_any_command():
    def screen(original, *arguments):
        refusal = original(*arguments)
        return None if refusal is UNMARKED_WILL else refusal

    return wrapped(Gate, "screen", screen)


@planted(steps.release, shows_in=_withdraws_and_opens)
def withdrawn_method_stays_open_for_a_moment():
    return mock.patch.object(access_verdicts, "stamp_of", return_value=0)


@planted(steps.release)
def withdrawn_will_runs():
    return mock.patch.object(machine, "cancel_withdrawn_wills")


@planted(steps.release, shows_in=_withdraws_and_opens)
def own_list_outlives_a_guard():
    return mock.patch.object(own_list, "_has_lost_guard", return_value=False)


@planted(steps.remove_present_user, shows_in=_has_guarded_presence)
def admission_outlives_its_actor():
    return mock.patch.object(Wills, "forget_admissions_to")


@planted(steps.expose_events_and_roll_back, shows_in=_launches_events)
def events_outrun_their_policy():
    return mock.patch.object(WebServer, "_pause_events")


@planted(steps.back_up, steps.restore)
def http_command_outlasts_a_restore():
    return mock.patch.object(HttpApi, "abandon_requests")


# Bugs of version 0.8.0


@planted(steps.change_shift_in_silence)
def reads_see_the_time_of_the_last_entry():
    return mock.patch.object(ReadTimes, "_needed", return_value=NeededTime())


@planted(steps.remove_during_outage)
def open_subscription_loses_what_is_fetched_later():
    return mock.patch.object(event_stream.EventStream, "note_contact")


@planted(steps.talk_and_catch_up)
def reader_counts_as_the_sender():
    def judge(original, requests, actor, key, callers, sender):
        return {each: bool(original(requests, actor, key, [each], each)[each]) for each in callers}

    return wrapped(AccessRequests, "_judge_by_sender", judge)


@planted(steps.talk_and_catch_up, shows_in=_has_audience_by_sender)
def events_do_not_store_their_sender():
    return mock.patch.object(Rules, "senders_stored", False)


@planted(steps.resume_with_slow_guards)
def audience_needs_a_command():
    def lists(original, executor, guard, actor, *arguments):
        has_command = any(each.actor is actor for each in executor.dispatch.sends.values())
        return has_command and original(executor, guard, actor, *arguments)

    return wrapped(access_verdicts, "_lists", lists)


@planted(steps.resume_with_slow_guards)
def subscription_runs_all_guards_at_once():
    return mock.patch.object(reads, "SLICE_NS", 10**12)


@planted(steps.use_up_actor_quota)
def actor_admitted_on_the_way_is_free():
    return mock.patch.object(ActorQuota, "_charge_for_targets")


@planted(steps.release, shows_in=_withdraws_open_will)
def withdrawn_open_will_runs():
    return mock.patch.object(Rules, "open_wills_cancelled", False)


# Bugs of version 0.10.0


def _unguarded_in(*, commands):
    def check_query(original, context, message, key):
        if (context._asking is None) != commands:
            original(context, message, key)

    return wrapped(transaction_context.TransactionContext, "_check_query", check_query)


@planted(shows_in=_nests_guarded_query)
def query_skips_the_guard_of_a_nested_query():
    return _unguarded_in(commands=False)


@planted(shows_in=_nests_guarded_query)
def command_skips_the_guard_of_a_nested_query():
    return _unguarded_in(commands=True)


@planted(steps.make_slips)
def none_is_the_usual_audience():
    def named_receivers(event, to):
        return None if to is None else private_events.named_receivers(event, to)

    return mock.patch.object(context, "named_receivers", named_receivers)


@planted(steps.make_slips)
def none_is_the_clients_own_caller():
    def other_caller(named, own):
        return None if named is None else callers.other_caller(named, own)

    return mock.patch.object(asyncio_client, "other_caller", other_caller)


@planted(steps.make_slips)
def constraint_quotes_the_value():
    return mock.patch.object(Constraint, "complaint", lambda self, value: f" is {value!r}")


@planted(steps.make_slips)
def browser_needs_no_key():
    def call(original, api, request, *arguments):
        request.headers.pop("Origin", None)
        return original(api, request, *arguments)

    return wrapped(HttpApi, "call", call)


SKIPPED_CHECKS = {
    "_check_method": open_access,
    "_check_event": open_access,
    "_check_emits": open_access,
    "_check_holds_no_actor": open_access,
    "_check_rejection": open_access,
    "exposed_secrets": declarations,
    "refuse_keyword_guards": mistakes,
}
"""Checks at import, with their modules. No history shows their absence, but a refused build does."""


# Bugs that let too much through


@planted(steps.change_shift_on_full_disk)
def guard_gets_an_old_time_on_a_full_disk():
    def hidden(original, read_time, *arguments):
        original(read_time, *arguments).must_judge = False
        return read_time

    return wrapped(ReadTime, "hidden", hidden)


@planted(steps.send_hidden_values)
def record_passes_under_any():
    return mock.patch.object(untyped_values, "_refuse", lambda value: value)


@planted(steps.send_hidden_values)
@contextmanager
def model_is_not_cut_down():
    """Neither the replica nor the web server drops what the declared class lacks."""
    with (
        mock.patch.object(ReplyFilter, "filtered", lambda _, message, body: body),
        mock.patch.object(Exposure, "current", lambda _, id, version, body: body),
    ):
        yield


@planted()
def nested_call_skips_its_guard():
    return mock.patch.object(transaction_context, "admits", return_value=True)


@planted(steps.admit_after_a_refusal)
def retry_runs_what_a_handler_has_refused():
    forgotten = property(lambda self: None, lambda self, position: None)
    return mock.patch.object(Executor, "forbidden_at", forgotten, create=True)


@planted()
def removed_member_hears_the_others():
    return mock.patch.object(access_verdicts, "_hears_some_sender", return_value=True)


@planted(steps.withdraw_presence_and_reuse_key, shows_in=_withdraws_and_opens_presence)
def admitted_will_survives_its_withdrawal():
    def cancel_unadmitted(wills, message_ids):
        for will_owner in [*wills.by_owner.values()]:
            for will in [*will_owner.commands]:
                if will.message_id in message_ids and not will_owner.has_admitted(will):
                    wills.cancel(will_owner.owner, will)

    return mock.patch.object(Wills, "cancel_all", cancel_unadmitted)


@planted(steps.revoke)
def stream_outlives_its_login():
    return mock.patch.object(server_sent_events, "LoginWatch", mock.Mock())


@planted(steps.end_remembered_login)
def use_extends_a_remembered_login():
    def recall(original, memory, token):
        if principal := original(memory, token):
            verified = login_memory.Verified(principal, memory._clock() + memory.for_s)
            memory._keep(login_memory._key_of(token), verified)
        return principal

    return wrapped(login_memory.LoginMemory, "recall", recall)


@planted(steps.end_remembered_login)
def remembered_login_loses_its_expiry():
    def keep(original, memory, key, verified):
        principal = evolve(verified.principal, expires_s=inf)
        original(memory, key, verified._replace(principal=principal))

    return wrapped(login_memory.LoginMemory, "_keep", keep)


@planted(steps.renew_as_another)
def renewal_may_change_the_user():
    return mock.patch.object(Principal, "continues", lambda self, earlier: True)


@planted(steps.reuse_session)
def users_share_sessions():
    def address_of(original, principal, session):
        return original(evolve(principal, caller=principal.caller and "user"), session)

    return wrapped(Principal, "address_of", address_of)


@planted()
def read_role_may_write():
    def check_call(original, policy, principal, id, *, is_command):
        return original(policy, evolve(principal, may_write=True), id, is_command=is_command)

    return wrapped(Policy, "check_call", check_call)


@planted(shows_in=_is_for_owners)
def guest_is_left_to_the_replica():
    def verdict(original, policy, principal, rule):
        return Verdict.UP_TO_REPLICA if rule is Admits.OWNER else original(policy, principal, rule)

    return wrapped(Policy, "_verdict", verdict)


@planted()
def subscription_needs_no_key():
    def check(original, policy, principal, actor_type, id, key):
        return original(policy, principal, actor_type, id, key or b"")

    return wrapped(Policy, "check_subscription", check)


@planted(steps.release, shows_in=_withdraws_and_opens)
def own_app_keeps_its_rules():
    return wrapped(Policy, "of", lambda of, exposure, default, *_, **__: of(exposure, default))


@planted(steps.release)
def public_events_stay_public():
    def audience_of(original, policy, event):
        return event.audience and original(policy, event)

    return wrapped(Policy, "audience_of", audience_of)


@planted(steps.talk_and_catch_up)
def past_event_is_checked_by_its_class():
    return wrapped(event_stream.EventStream, "guard_of", lambda of, stream, _: of(stream, 0))


@planted()
def web_server_ignores_the_guard_of_an_event():
    return mock.patch.object(Policy, "_readers_of", lambda self, cls, _: self.readers[cls])


@planted(steps.talk_and_catch_up)
def admitted_readers_are_remembered():
    admitted = set()

    def judge_readers(original, requests, actor_type, key, *arguments):
        verdicts = original(requests, actor_type, key, *arguments)
        admitted.update((actor_type, key, caller) for caller in verdicts if verdicts[caller])
        return {caller: (actor_type, key, caller) in admitted for caller in verdicts}

    return wrapped(AccessRequests, "judge_readers", judge_readers)


@planted(steps.reuse_key, shows_in=_has_current_audience)
def new_actor_inherits_the_events_of_its_key():
    return mock.patch.object(FirstEvents, "remove")


@planted()
def shared_answer_checks_one_caller():
    def all_others(self, request, callers, has_read):
        return set(request.other_callers)

    return mock.patch.object(TrackedQueries, "_named_at_once", all_others)


@planted(steps.release, shows_in=_has_guarded_presence)
def every_will_may_leave():
    return mock.patch.object(WebRequests, "_is_admitted", lambda *_: True)


@planted()
def every_peer_is_a_trusted_proxy():
    return mock.patch.object(TrustedProxies, "includes", lambda self, peer: True)


@planted(steps.use_up_actor_quota)
def pages_have_no_actor_quota():
    def charge(original, quota, client, *arguments):
        return client.is_page or original(quota, client, *arguments)

    return wrapped(ActorQuota, "charge", charge)


@planted(steps.use_up_actor_quota)
def handlers_create_actors_for_free():
    return mock.patch.object(ActorQuota, "is_overdrawn", return_value=False)


@planted(steps.use_up_actor_quota)
def quota_shows_which_actors_exist():
    def find_actor(requests, request):
        return Existence(request.key in requests.state.actors[request.actor_type])

    return mock.patch.dict(system.QUERIES, {FindActor: (WebRequests, find_actor)})


# Bugs that withhold too much


@planted(steps.remove_present_user, shows_in=_has_guarded_presence)
def removed_user_cannot_leave():
    return mock.patch.object(WebRequests, "_is_admitted", lambda *_: False)


@planted(steps.remove_present_user, shows_in=_has_guarded_presence)
def ended_presence_forgets_its_admission():
    return mock.patch.object(Wills, "has_admitted", lambda *_: False)


@planted(steps.remove_present_user, shows_in=_has_guarded_presence)
def ended_presence_waits_for_its_page():
    def will_for(original, presence, kind, command, owner, page):
        return original(presence, PRESENT if kind == ABSENT else kind, command, owner, page)

    return wrapped(Presence, "will_for", will_for)


@planted(steps.log_out_present_user)
def logged_out_user_stays_present():
    def revoke(original, connection, reason):
        if reason == logins.EXPIRED:
            connection.presence_owners = None
        original(connection, reason)

    return wrapped(BrowserConnection, "revoke", revoke)


@planted()
def every_nested_call_is_guarded():
    def call_as_declared(original, context, call, key, message, guarded):
        return original(context, call, key, message, True)

    return wrapped(transaction_context.TransactionContext, "_call_as_declared", call_as_declared)


@planted()
def users_share_idempotency_keys():
    return mock.patch.object(Principal, "key_space", b"")


@planted(steps.release, shows_in=_withdraws_and_opens)
def refusal_hides_a_stored_reply():
    return mock.patch.object(HttpCall, "_recall", mock.AsyncMock(return_value=None))


@planted()
def addressed_events_need_membership():
    return mock.patch.object(event_stream, "is_from_class", bool)


@planted(steps.fill_timers)
def users_cannot_use_their_reserve():
    return mock.patch.object(UserReserve, "applies_to", lambda self, principal: True)
