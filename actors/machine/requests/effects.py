"""What happens to an effect between its start and its result.

An *effect* is work outside the cluster, such as an HTTP call, that a handler has started. A
*worker* process does the work. Each try is an *attempt*, for which the worker holds a *lease*: for
that long, no other worker gets the effect.

    ready ──lease──► running ──result──► the actor's @on_result method
      ▲                 │ an error, or the end of the lease
      └──── backoff ◄───┘

A pending effect is stored as a timer of its actor. The timer's deadline is the end of the current
phase: the lease, the backoff, or for a ready effect the retry period.

The effect has a second time, `give_up_ns`, which is the end of its retry period. To give an effect
up early, the code moves that time to the present, and the timer does the rest when it next fires.
The special value CANCELLED_NS lies in the past, and says that the actor has cancelled the effect.

`last_error` doubles as a record of dying workers. The first lease that ends without a report sets
it to LEASE_ENDED, and a second in a row to LEASES_ENDED. A worker may then lease the effect alone
(TRIED_ALONE). If that lease ends too, the effect itself is the likely cause (DIED_ALONE).

The result and the removal of the effect are one step of the log, so the actor gets one result. A
result for an effect that is gone changes nothing. Delays, leases and deadlines use log time. A
running attempt is never abandoned, since its result may be on the way. A result for a quarantined
actor is kept until the quarantine ends. An effect that is given up while its actor has no @on_result
method for it is kept for an operator (given_up_effects.py). A rate or a pause may keep an effect that is
ready from being leased (machine_state/effect_throttles.py).

An effect with a heartbeat timeout gets a lease of only that length, which its worker renews until the
attempt ends or has lasted for `lease_s`. A worker that does not offer this gets the whole lease. After an
outage, workers get some time to report before a lease ends (lease_grace.py).

If the @on_result method fails, the effect's timer is *parked*: it stays, but is not due until an
operator or a new build retries it. A test of `rules` keeps the behavior of an older cluster version
in its other branch, so that old logs replay as they first ran.

`Effects` has the requests of workers (`ready` to `fail`), then those of operators (`retry` to
`counts`), and then `fire`, which handles an effect's timer.

effect_calls.c repeats the common case of `lease` and `finish`, and a test compares the two.
"""

from collections.abc import Collection
from contextlib import AbstractContextManager, nullcontext, suppress
from http import HTTPStatus
from types import NoneType
from typing import Any

from attrs import define, evolve

from ...app import App
from ...checks.notices.limit_warnings import RESULT_REMEDY, near_limit
from ...codec.message_sizes import outside_bytes_max
from ...codec.parser_limits import describe_with_limit
from ...effect import Cancelled, EffectOptions, GaveUp, options_of, patience_ns, without_truth
from ...errors import Rejected
from ...limits import SECOND_NS
from ...machine_state.effect_throttles import scopes_of
from ...machine_state.pending_effects import (
    CANCELLED_NS,
    FINISHED,
    NEVER_NS,
    READY,
    RUNNING,
    PendingEffect,
    Phase,
    decode_effect,
)
from ...machine_state.state import State
from ...machine_state.timers import Dropped, Timer
from ...message import is_boxed
from ...plain.contents import ignore_result
from ...protocol.failure import shortened
from ...schema.routes import encode_body, reply_types
from ...system_messages import effect_requests
from ...system_messages import system_requests as requests
from ...system_messages.system_requests import Done
from ..execution import Executor
from ..lifetimes import ORPHANED, is_orphaned
from ..simple_effects import is_unwatched_webhook
from .effect_offers import KEYS_MAX, Offers, awaits_purpose
from .effect_rows import class_names, count_effects, pending_row_of
from .lease_grace import GRACE_NS, put_off
from .pages import page_of

ROWS_MAX = 64
"""The most rows that fit in one answer."""
LEASE_ENDED = "no worker reported a result before the lease ended"
LEASES_ENDED = "no worker reported a result before the lease ended, several times in a row"
TRIED_ALONE = "it is being tried alone, since its workers have died"
DIED_ALONE = "its worker died while running only this effect"
DEATHS = (LEASE_ENDED, LEASES_ENDED, DIED_ALONE)
"""The errors of attempts that ended without a word from their workers."""


def _lease_ns(options: EffectOptions, *, is_renewed: bool) -> int:
    """Return the length of a lease. `is_renewed` says that the worker sends heartbeats."""
    timeout_s = options.heartbeat_timeout_s if is_renewed else None
    return round((timeout_s or options.lease_s) * SECOND_NS)


@define(eq=False)
class Effects:
    """Handles requests about effects, and fires their timers."""

    app: App
    state: State
    executor: Executor

    def ready(self, request: requests.ReadyEffects) -> requests.Keys:
        """The effects that a worker should lease next."""
        rules = self.executor.rules
        # The errors by which `Offers` recognizes an effect whose workers die. Under newer rules, a
        # single ended lease is not enough.
        death_errors = (LEASES_ENDED, DIED_ALONE) if rules.repeated_deaths_noted else DEATHS
        return Offers(self.app, self.state, rules, death_errors).answer(request)

    def find_cancelled(self, request: requests.FindCancelled) -> requests.Keys:
        """Return the keys of the effects that were cancelled. Deleting an actor removes its
        effects, so an effect that is gone counts as cancelled too."""
        timers = self.state.timers

        def is_cancelled(key: str) -> bool:
            id = timers.effects.by_key.get(key)
            return id is None or decode_effect(timers.by_id[id].body).give_up_ns == CANCELLED_NS

        return requests.Keys([*filter(is_cancelled, request.keys[:KEYS_MAX])])

    def lease(self, request: requests.LeaseEffect) -> requests.Lease:
        """Begin an attempt, and return the effect for the worker to run. The reply has no effect if
        it is gone or not ready, or if a rate or a pause holds it back."""
        pending, now_ns = self._find(request.key), self.state.time_ns
        if pending is None:
            return requests.Lease(None)
        timer, effect = pending
        if effect.phase is not READY:
            return requests.Lease(None)
        # The retry period has ended, but the timer that gives the effect up has not fired: it is
        # late, or waits for a quarantined actor. Stop offering the effect until then.
        if effect.give_up_ns <= now_ns:
            self._store(timer, evolve(effect, phase=Phase.BACKOFF), effect.give_up_ns)
            return requests.Lease(None)
        options = self._options(effect)
        if self.executor.rules.effects_throttled:
            throttles = self.state.timers.throttles
            if not throttles.admit(effect, options.group, options.interval_ns, now_ns):
                return requests.Lease(None)
        effect.phase = RUNNING
        effect.attempts += 1
        if request.is_alone:
            effect.last_error = TRIED_ALONE
        self._store(timer, effect, now_ns + _lease_ns(options, is_renewed=request.renews))
        # The changes below are only for the worker's copy. Its message is encoded as the active
        # build writes it, since a worker refuses fields that its class lacks.
        message, _ = self.app.decode_effect(timer.actor_type, effect)
        effect.body = encode_body(message)
        effect.version = self.app.versions.get(effect.message_id, 0)
        return requests.Lease(effect)

    def renew(self, request: requests.RenewLeases) -> Done:
        """Extend the leases of the attempts that still have one."""
        changed = False
        for key, attempt in request.attempts:
            if (pending := self._find(key)) is None:
                continue
            timer, effect = pending
            if effect.phase is RUNNING and effect.attempts == attempt:
                lease_ns = _lease_ns(self._options(effect), is_renewed=True)
                self._store(timer, effect, self.state.time_ns + lease_ns)
                changed = True
        return Done(changed)

    def await_results(self, request: requests.AwaitResults) -> Done:
        """Keep these effects leased for a grace period, even if their leases have ended."""
        changed = False
        for key in request.keys:
            pending = self._find(key)
            if pending is None:
                continue
            timer, effect = pending
            if timer.id in self.state.timers.parked:
                continue
            end_ns = self.state.time_ns + GRACE_NS
            # Restore a lease that has ended, or extend one that would end sooner. None is
            # shortened.
            if effect.phase is not RUNNING or timer.deadline_ns < end_ns:
                self._store(timer, evolve(effect, phase=RUNNING), end_ns)
                changed = True
        return Done(changed)

    def finish(self, request: requests.FinishEffect) -> Done:
        """Give the actor a worker's result, or store it if the actor is quarantined. A result that
        cannot be decoded is rejected, and the effect stays pending."""
        # If the effect was given up, its work is done after all, so no operator must retry it.
        self.state.timers.forget_given_up(request.key)
        pending = self._find(request.key)
        if pending is None:
            return Done(False)
        timer, effect = pending
        outcome = request.outcome
        effect.phase = FINISHED
        effect.outcome = outcome
        try:
            message, result = self.app.decode_effect(timer.actor_type, effect)
            # Decode the result again, only to refuse it if it has fields that its class lacks. A
            # *boxed* result is a plain value that leftfold has wrapped in a message of its own.
            if result is not None and not is_boxed(self.app.messages[outcome.message_id]):
                self.app.decode_whole(outcome.message_id, outcome.body, outcome.version)
        except MemoryError:
            raise
        except Exception as error:
            raise Rejected(f"the result cannot be read: {describe_with_limit(error)}") from error
        limit = outside_bytes_max(self.executor.rules)
        if (size := len(outcome.body)) > limit // 2:
            cls = self.app.messages[effect.message_id]
            near_limit("bytes in its result", size, limit, RESULT_REMEDY, at=cls)
        if (timer.actor_type, timer.key) in self.state.quarantined:
            self._store(timer, effect, self.state.time_ns)
        else:
            self._deliver_outcome(timer, effect, message, result)
        return Done(True)

    def fail(self, request: requests.FailEffect) -> Done:
        """Take a worker's report that an attempt has failed.

        If that attempt still has the lease, the backoff starts. Otherwise the report is late. A
        permanent error then still ends the retries, at once or when the running attempt ends. Any
        other error at most replaces the text that said that the lease had ended.

        In every case, `request.others` may name a scope of similar effects to pause: the class, the
        group, or the receiver.
        """
        pending = self._find(request.key)
        if pending is None:
            return Done(False)
        timer, effect = pending
        is_current = effect.phase is Phase.RUNNING and effect.attempts == request.attempt
        error, now_ns = shortened(request.error), self.state.time_ns
        if request.permanent:
            effect = evolve(effect, give_up_ns=min(effect.give_up_ns, now_ns), last_error=error)
        if request.others is not None:
            scope_name = scopes_of(effect, self._options(effect).group)[request.others]
            throttles = self.state.timers.throttles
            throttles.pause(
                effect.message_id, scope_name, request.others_pause_ns, now_ns, self.executor.rules
            )
        if is_current:
            self._back_off(timer, effect, error, request.pause_ns)
        elif request.permanent:
            deadline_ns = timer.deadline_ns if effect.phase is Phase.RUNNING else now_ns
            self._store(timer, effect, deadline_ns)
        else:
            # The report is about the latest attempt, whose lease has ended meanwhile. Its error
            # tells an operator more than the note that the worker was silent.
            has_missed_lease = effect.attempts == request.attempt and effect.last_error in DEATHS
            if has_missed_lease and self.executor.context._rules.late_errors_kept:  # pyright: ignore[reportPrivateUsage]
                self._keep_error(timer, evolve(effect, last_error=error))
            return Done(False)
        return Done(True)

    def retry(self, request: requests.RetryEffect) -> Done:
        """Release the effect to the next worker, and end the pauses that cover it."""
        pending = self._find(request.key)
        if pending is None:
            return Done(False)
        timer, effect = pending
        # If the effect is about to be given up, restore its original retry period.
        if effect.give_up_ns <= self.state.time_ns and self.executor.rules.retries_undo_giving_up:
            effect.give_up_ns = self._end_of_retries_ns(effect)
            if effect.phase is RUNNING:  # A second attempt would overlap with this one.
                self._store(timer, effect, timer.deadline_ns)
                return Done(True)
        self._store(timer, evolve(effect, phase=Phase.READY), effect.give_up_ns)
        throttles = self.state.timers.throttles
        throttles.end(throttles.pauses_of(effect, self._options(effect).group))
        return Done(True)

    def _end_of_retries_ns(self, effect: PendingEffect) -> int:
        """When an effect's retries would end if nobody had cut them short. Raises Rejected if it must
        not run again."""
        if effect.give_up_ns == CANCELLED_NS:
            raise Rejected("its actor has cancelled it")
        span_ns = patience_ns(self.app.messages[effect.message_id])
        end_ns = NEVER_NS if span_ns is None else effect.started_ns + span_ns
        if end_ns <= self.state.time_ns:
            raise Rejected("its retry period has ended")
        return end_ns

    def give_up(self, request: requests.GiveUpEffect) -> Done:
        """Abandon the effect now, or when its running attempt fails."""
        pending, now_ns = self._find(request.key), self.state.time_ns
        if pending is not None:
            timer, effect = pending
            # A running attempt keeps its lease, and a cancelled effect stays cancelled.
            deadline_ns = timer.deadline_ns if effect.phase is Phase.RUNNING else now_ns
            give_up_ns = CANCELLED_NS if effect.give_up_ns == CANCELLED_NS else now_ns
            self._store(timer, evolve(effect, give_up_ns=give_up_ns), deadline_ns)
        return Done(pending is not None)

    def retry_many(self, request: effect_requests.RetryEffects) -> requests.Affected:
        """End the backoffs of these effects. A running attempt keeps its lease."""
        count = 0
        for key in request.keys:
            pending = self._find(key)
            if pending is None:
                continue
            _, effect = pending
            if effect.phase is Phase.BACKOFF:
                with suppress(Rejected):
                    count += self.retry(requests.RetryEffect(key)).changed
        return requests.Affected(count)

    def give_up_many(self, request: effect_requests.GiveUpEffects) -> requests.Affected:
        """Give up each of these effects, as `give_up` does."""
        replies = [self.give_up(requests.GiveUpEffect(key)) for key in request.keys]
        return requests.Affected(sum(reply.changed for reply in replies))

    def rows(self, request: requests.ListEffects) -> requests.EffectRows:
        """Return a page of the unfinished effects, for operators."""
        return self._page(self.state.timers.effects.by_key, request.skip, request.count or ROWS_MAX)

    def rows_of_class(self, request: effect_requests.ListEffectsOf) -> requests.EffectRows:
        """A page of one class's unfinished effects."""
        keys = self.state.timers.effects.by_class.get(request.message_id, ())
        return self._page(keys, request.skip, request.count)

    def counts(self, _: effect_requests.CountEffects) -> effect_requests.EffectCounts:
        """Count the effects of each class, for operators and for workers that lack a function."""
        counts = count_effects(self.app, self.state)
        return effect_requests.EffectCounts(counts, awaits_purpose(self.state))

    def fire(self, timer: Timer, *, results_wait: bool) -> None:
        """Handle an effect's timer that is due. `results_wait` says that the leader holds results
        back until timers have fired. This effect's result may be among them.

        The first of these cases that applies is taken:

        1. A worker may still report, so the deadline moves.
        2. A lease has ended, so the backoff starts.
        3. A result has been waiting, and is delivered.
        4. The retries have ended, so the actor gets `GaveUp` or `Cancelled` as the result.
        5. A backoff has ended, so the effect becomes ready.
        """
        effect = decode_effect(timer.body)
        if (timer.actor_type, timer.key) in self.state.quarantined:
            # An earlier timer of this entry has quarantined the actor. This timer becomes due again
            # when the quarantine ends.
            return
        if later_ns := self._put_off(timer, effect, results_wait=results_wait):
            self._store(timer, effect, later_ns)
        elif effect.phase is Phase.RUNNING:
            self._back_off(timer, effect, self._error_of_silence(effect))
        elif effect.phase is Phase.FINISHED:
            message, result = self.app.decode_effect(timer.actor_type, effect)
            self._deliver_outcome(timer, effect, message, result)
        elif self._is_end_of_retries(timer, effect):
            message, _ = self.app.decode_effect(timer.actor_type, effect)
            cls = Cancelled if effect.give_up_ns == CANCELLED_NS else GaveUp
            result = cls(effect.key, effect.attempts, effect.last_error)
            with self._refusing_truth_tests(message, result):
                self._deliver(timer, effect, message, result)
            if cls is GaveUp and timer.id not in self.state.timers.parked:
                self._note_given_up(timer, effect)
        else:
            self._store(timer, evolve(effect, phase=Phase.READY), effect.give_up_ns)

    def _refusing_truth_tests(
        self, message: object, result: GaveUp
    ) -> AbstractContextManager[None]:
        """Return a block in which testing a `GaveUp` for truth raises, if the effect has a result
        of its own. A method that says `if result:` would take the failure for a success.

        An effect without a result delivers None on success. There, `if result:` is a correct test
        for a failure, so it stays allowed.
        """
        has_result = reply_types(type(message)) != (NoneType,)
        is_refused = has_result and self.executor.rules.lost_work_noticed
        return without_truth(result) if is_refused else nullcontext()

    def _is_end_of_retries(self, timer: Timer, effect: PendingEffect) -> bool:
        """Return whether this timer ends the effect's retries.

        Under the rules by which timers fire in order, the timer's deadline counts, and not the time
        at which it fires. A backoff that ends late thus gives nothing up, since other timers may be
        due before the end of the retries, and must fire first.
        """
        is_ordered = self.executor.rules.timers_ordered
        return effect.give_up_ns <= (timer.deadline_ns if is_ordered else self.state.time_ns)

    def _put_off(self, timer: Timer, effect: PendingEffect, *, results_wait: bool) -> int | None:
        """Return the new deadline of a timer that is due, if a worker must get more time, or
        else None."""
        if not (grace_ns := self._grace_ns(effect)):
            return None
        if results_wait:
            return self.state.time_ns + grace_ns
        allows_backlog = self.executor.rules.leases_outlast_outages
        return put_off(self.state, timer.deadline_ns, grace_ns, allows_backlog=allows_backlog)

    def _grace_ns(self, effect: PendingEffect) -> int:
        """How long a worker has to report on this effect after an outage; 0 if none is expected to."""
        rules = self.executor.rules
        if effect.phase is FINISHED:
            return 0
        # This is 0 for an effect without heartbeats.
        timeout_ns = round((self._options(effect).heartbeat_timeout_s or 0) * SECOND_NS)
        if effect.phase is RUNNING and timeout_ns and rules.leases_renewed:
            return timeout_ns
        if not rules.leases_outlast_outages:
            return 0
        # A worker that has missed its lease may still bring the result.
        may_be_late = effect.last_error in DEATHS and effect.give_up_ns != CANCELLED_NS
        if effect.phase is RUNNING or may_be_late:
            return min(timeout_ns or GRACE_NS, GRACE_NS)
        return 0

    def _error_of_silence(self, effect: PendingEffect) -> str:
        """Return the error of an attempt whose lease has ended. `effect` still has the error of the
        attempt before."""
        if effect.last_error == TRIED_ALONE:
            return DIED_ALONE
        is_repeated = effect.last_error in DEATHS and self.executor.rules.repeated_deaths_noted
        return LEASES_ENDED if is_repeated else LEASE_ENDED

    def _note_given_up(self, timer: Timer, effect: PendingEffect) -> None:
        """Count an effect that was given up, and keep it for an operator if its actor has no
        @on_result method for it."""
        timers = self.state.timers
        timers.effects.newly_given_up[effect.message_id] += 1
        method = self.app.results[timer.actor_type, effect.message_id].method
        if method.function is ignore_result and self.executor.rules.given_up_effects_kept:
            # The sweeps that forget old data (sweeps.py) take the deadline as the effect's date.
            kept = evolve(timer, deadline_ns=self.state.time_ns)
            item = Dropped(kept, "", is_given_up=True)
            timers.drop(item, self.executor.rules)

    def _options(self, effect: PendingEffect) -> EffectOptions:
        return options_of(self.app.messages[effect.message_id])

    def _find(self, key: str) -> tuple[Timer, PendingEffect] | None:
        """Return the effect with this key and the timer that stores it, or None if the effect is
        gone or has its result. The effect is a decoded copy, so changes need `_store`."""
        timers = self.state.timers
        id = timers.effects.by_key.get(key)
        if id is None:
            return None
        timer = timers.by_id[id]
        effect = decode_effect(timer.body)
        self.executor.note_actor(self.app.results[timer.actor_type, effect.message_id], timer.key)
        return None if effect.phase is FINISHED else (timer, effect)

    def _back_off(
        self, timer: Timer, effect: PendingEffect, error: str, backoff_ns: int = 0
    ) -> None:
        """End an attempt with this error, and make the effect wait for its next one. Without
        `backoff_ns`, the effect's own retry policy says how long."""
        backoff_ns = backoff_ns or self._options(effect).retry.backoff_ns(effect.attempts)
        until_ns = min(self.state.time_ns + backoff_ns, effect.give_up_ns)
        # A deadline in the past would look like a stall (lease_grace.py).
        if self.executor.rules.leases_outlast_outages:
            until_ns = max(until_ns, self.state.time_ns)
        self._store(timer, evolve(effect, phase=Phase.BACKOFF, last_error=error), until_ns)

    def _keep_error(self, timer: Timer, effect: PendingEffect) -> None:
        """Store an effect's new error without moving its deadline, unless the effect is parked."""
        if timer.id not in self.state.timers.parked:
            self._store(timer, effect, timer.deadline_ns)

    def _store(self, timer: Timer, effect: PendingEffect, deadline_ns: int) -> None:
        """Store a changed effect in its timer, with a new deadline."""
        body = encode_body(effect)
        changed = Timer(timer.id, deadline_ns, timer.actor_type, timer.key, timer.message_id, body)
        self.state.timers.replace(changed, effect)

    def _deliver_outcome(
        self, timer: Timer, effect: PendingEffect, message: Any, result: Any
    ) -> None:
        """Deliver an effect's result, or give up a webhook that its receiver has refused. Such a
        webhook has not done its work, so it is kept for an operator if no method would learn of
        that."""
        is_refused = (
            is_unwatched_webhook(self.app.results[timer.actor_type, effect.message_id])
            and self.executor.rules.lost_work_noticed
            and result.status >= HTTPStatus.MULTIPLE_CHOICES
            and effect.give_up_ns != CANCELLED_NS
        )
        if not is_refused:
            self._deliver(timer, effect, message, result)
            return
        self.state.timers.take(timer.id, effect)
        error = f"the receiver answered with status {result.status}"
        given_up = evolve(effect, phase=Phase.BACKOFF, last_error=error, outcome=None)
        self._note_given_up(evolve(timer, body=encode_body(given_up)), given_up)

    def _deliver(self, timer: Timer, effect: PendingEffect, message: Any, result: Any) -> None:
        """Remove the effect, and run its actor's method with the result. If that fails, or the
        actor is gone, the result is parked for an operator."""
        self.state.timers.take(timer.id, effect)
        if is_orphaned(self.state, timer.actor_type, timer.key, effect):
            self.executor.note_orphan(timer.actor_type, timer.key, message, result)
            self.state.timers.park(timer, ORPHANED)
            return
        failure = self.executor.run_result(timer.actor_type, timer.key, message, result, effect.key)
        if failure is not None:
            # An effect without a result was given up or cancelled, so no worker may take it.
            # BACKOFF keeps it from being offered while it is parked.
            if effect.phase is not Phase.FINISHED:
                effect = evolve(effect, phase=Phase.BACKOFF)
            self.executor.committer.park_effect(timer, effect, failure)

    def _page(self, keys: Collection[str], skip: int, count: int) -> requests.EffectRows:
        timers, names = self.state.timers, class_names(self.app)
        page = (timers.by_id[timers.effects.by_key[key]] for key in page_of(keys, skip, count))
        rows = [pending_row_of(self.app, self.state, names, timer) for timer in page]
        return requests.EffectRows(rows, len(keys))
