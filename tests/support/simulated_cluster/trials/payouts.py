"""Runs the generator's marketplace, with an operator who steps in while its jobs and effects run.

The steps come in any order: orders, corrections, retries, cancellations, discards, releases, rollbacks,
backups and restores. In the end the operator removes every obstacle and retries what is left. Each
seller must then have been paid once, with the values that were ordered, unless the operator waived that.
An order with named keys that a restore has forgotten is entered again, and must not be paid again.
"""

import asyncio
import contextlib
import itertools
from copy import deepcopy

import msgspec
from attrs import evolve
from generated_apps.findings import expect
from generated_apps.payout_model import EVERYWHERE, Bank, Books
from generated_apps.payout_releases import (
    KINDS,
    NAMED_EVERY,
    OBSTACLES,
    REGIONS,
    Release,
    next_release,
    source_of,
)

from leftfold import DiskFull, MemoryFull, Rejected
from leftfold.actors.machine_state.pending_effects import EFFECT, decode_effect
from leftfold.actors.system_messages import job_requests, operator_requests
from leftfold.actors.system_messages import system_requests as requests
from leftfold.actors.system_messages.system_requests import NO_KEY
from leftfold.testing import UpgradeRefused

from .. import backups
from ..builds import build_of
from ..checks import require
from ..cluster import LIMITS
from ..deployment import OBJECTION, Deployment
from ..loop import MS, SECOND
from ..promises import unblocked_jobs
from .trial import REAL_LIMITS, Trial

STEPS = 30
BANKED_SELLERS = 4
"""Only these have effects, obstacles and changes. The others make the jobs long."""
JOB_NS = 100 * MS
"""About the longest that the visits of one job take together."""
SLOW_UPCASTS = 500
"""Upcasters take time for only so many sellers, which keeps a run short."""
TRANSFERS_AT_ONCE = 8
"""Their results may share an entry, so they must fit into the trial's `Backlog`."""
TIMER_S_MAX = 4
SHELVES = {
    "parked": (requests.RetryParked, requests.DiscardParked),
    "dropped": (requests.RetryDropped, requests.DiscardDropped),
    "dropped_timers": (requests.RetryDroppedTimers, requests.DiscardDroppedTimers),
}
"""Where timers and results wait for an operator, and the requests that retry and discard them."""
RETRY_ROUNDS = 8
"""A job may have to be both resumed and retried, and each backfill waits for the one before."""


class Payouts(Trial):
    def __init__(self, rng):
        super().__init__(rng)
        self.sellers = rng.choice((8, 8, 60, 600, 3_000, 3_000))
        first_slow = rng.choice((0, self.sellers // 2))
        self.first = Release(
            stores_kind=rng.random() < 0.25,
            slow_sellers=range(first_slow, first_slow + SLOW_UPCASTS),
            wait_for_timers_s=rng.choice((None, 60)),
        )
        self.build = build_of(source_of(self.first))
        self.settings = {"limits": rng.choice((LIMITS, LIMITS, REAL_LIMITS))}
        slow_factor = rng.choice((100, 1_000))
        usual_ns = min(self.costs.usual_ns, 5 * JOB_NS // (self.sellers * slow_factor))
        neighbors = rng.choice((1, self.sellers // 3, self.sellers // 3))
        self.costs = evolve(
            self.costs,
            usual_ns=usual_ns,
            slow_share=0.3,
            slow_factor=slow_factor,
            neighbors=neighbors,
        )

    def run(self, cluster, weather):
        weather.keep_changing()
        operator = Operator(Deployment(cluster, weather), self.first, self.sellers)
        operator.work()
        operator.finish()
        return operator.bank


class Operator:
    def __init__(self, deployment, first, sellers):
        self.deployment = deployment
        self.cluster = deployment.cluster
        self.rng = deployment.rng
        self.app = build_of(source_of(first))
        """Clients keep using the first release."""
        self.releases = [first]
        self.books = Books(dict.fromkeys(range(sellers), REGIONS[0]))
        self.bank = Bank()
        self.keys = self.rng.sample(range(sellers), BANKED_SELLERS)
        self.backups = []
        self.named_orders = []
        self.numbers = itertools.count(1)
        self._worker = self.cluster.spawn(self._run_effects())

    def work(self):
        self.deployment.ask("", self.app.Market.fill(len(self.books.regions)))
        for key in self.keys:
            self.settle_in(key)
        self.obstruct()
        usual_weights = {
            self.pay_out: 3,
            self.plan: 4,
            self.settle_in: 1,
            self.leave: 0.5,
            self.obstruct: 4,
            self.correct: 1,
            self.cancel_job: 1,
            self.retry_job: 2,
            self.discard_job: 0.5,
            self.retry_item: 2,
            self.discard_item: 0.5,
            self.wait: 1,
            self.release: 2,
            self.roll_back: 1,
            self.roll_forward: 1,
            self.back_up: 2,
            self.restore: 1,
            self.lose_a_release: 1,
        }
        # A seed that leaves some steps out gets further with the others.
        weights = [weight * self.rng.choice((0, 1, 1, 2)) for weight in usual_weights.values()]
        for step in self.rng.choices([*usual_weights], weights, k=STEPS):
            self.deployment.pause()
            step()
            self.check(self.books.banked)

    def finish(self):
        self.deployment.weather.settle()
        for key in sorted(self.books.banked):
            self.correct(key)
        for _ in range(RETRY_ROUNDS):
            self.wait()
            for job in self._unfinished_jobs():
                self.retry_job(job)
            for item in self._items():
                self.retry_item(item)
        self.deployment.snapshot()
        self.check(self.books.regions, is_settled=True)
        expect("jobs left", self._unfinished_jobs(), [])
        expect("running jobs", self.deployment.machine.state.jobs.running, {})
        expect("items left", self._items(), [])
        market = self._market()
        for number in market.orders.values():
            if self.books.orders[number].owed:
                expect("count of missed sellers in a final method", market.missed.get(number), 0)
        for job in self.deployment.machine.state.jobs:
            fees = market.fees.get(market.orders[job.id], 0)
            expect("fees that no retry explains", max(0, fees - 1 - job.retries), 0)

    def note(self, text):
        self.cluster.note(f"the operator {text}")

    # Looking at the state

    def _active(self, machine=None):
        """The active release, and its build."""
        app = (machine or self.deployment.machine).app.written
        builds = ((release, build_of(source_of(release))) for release in self.releases)
        return next((release, build) for release, build in builds if build.app is app)

    def _market(self):
        machine = self.deployment.machine
        _, build = self._active(machine)
        return machine.instance(build.Market, "")

    def _unfinished_jobs(self):
        jobs = (job.progress() for job in self.deployment.machine.state.jobs.ended.values())
        return [job for job in jobs if job.done + job.deleted < job.total]

    def _items(self):
        """The shelf and the timer of everything that is parked or dropped."""
        timers = self.deployment.machine.state.timers
        items = [("parked", timers.by_id[id]) for id in timers.parked]
        for shelf in ("dropped", "dropped_timers"):
            items += [(shelf, item.timer) for item in getattr(timers, shelf).values()]
        return items

    def check(self, keys, *, is_settled=False):
        machine, books = self.deployment.machine, self.books
        release, build = self._active(machine)
        sellers = machine.state.actors[machine.app.actor_type(build.Seller).id]
        expect("number of sellers", len(sellers), len(books.regions))
        for key in keys:
            seller = machine.instance(build.Seller, key)
            paid = books.check_lines(key, seller.payments)
            received = books.check_lines(key, seller.receipts)
            cents = sum(books.orders[number].cents for number in paid)
            expect("credit", seller.credit, cents * build.UNITS_PER_CENT)
            if release.stores_kind and paid:
                _, kind, _ = books.orders[paid[-1]].line.split()
                expect("meaning of a field", seller.last_kind.name, kind)
            if is_settled:
                books.check_settled(key, paid, received, self.bank)

    # The worker

    async def _run_effects(self):
        known_before = set(self.bank.transfers)
        async with self.cluster.patient_client() as client:
            while True:
                await asyncio.sleep(self.rng.choice((0.05, 0.5)))
                leader = self.cluster.current_leader()
                if leader is not None:
                    ready = leader.machine.state.timers.effects.ready.values()
                    keys = [
                        key for groups in ready for name in groups for key in groups[name][name]
                    ]
                    self.cluster.reached["transfer repeated after a restore"] += len(
                        known_before & {*keys}
                    )
                    for first in range(0, len(keys), TRANSFERS_AT_ONCE):
                        some = keys[first : first + TRANSFERS_AT_ONCE]
                        await asyncio.gather(*(self._transfer(client, key) for key in some))

    async def _transfer(self, client, key):
        with contextlib.suppress(DiskFull, MemoryFull):
            lease = await client.ask(NO_KEY, requests.LeaseEffect(key))
            if lease.effect is None:
                return
            self.bank.transfer(key, *_order_and_seller(lease.effect))
            leader = self.cluster.current_leader()
            if leader is None or self.rng.random() < 0.05:
                return  # The worker dies before it reports.
            _, build = self._active(leader.machine)
            outcome = leader.machine.app.encode_result(
                build.Transfer(0, 0, build.Kind.SALE, 0), True
            )
            await client.ask(NO_KEY, requests.FinishEffect(key, outcome))

    # Orders and sellers

    def _any_seller(self):
        return self.rng.choice(sorted(self.books.banked))

    def _new_order(self, region, planner=None):
        order = next(self.numbers), self.rng.choice(KINDS), self.rng.randint(1, 999)
        self.books.order(*order, region, planner)
        if order[0] % NAMED_EVERY == 0:
            self.named_orders.append(order)
        return order

    def pay_out(self):
        region = self.rng.choice((*REGIONS, EVERYWHERE))
        order = self._new_order(region)
        self.note(f"orders {order} for {region}")
        self.deployment.ask("", self.app.Market.pay_out(*order, region))

    def plan(self, key=None):
        if key is None:
            key = self._any_seller()
        region = self.rng.choice(("", *REGIONS, EVERYWHERE))
        order = self._new_order(region, key)
        after_ns = self.rng.randrange(self.rng.choice((1, TIMER_S_MAX)) * SECOND)
        self.note(f"has seller {key} order {order} for {region or 'itself'} in {after_ns // MS} ms")
        self.deployment.ask(key, self.app.Seller.plan(*order, after_ns, region))

    def settle_in(self, key=None):
        if key is None:
            key = self.rng.choice(self.keys)
        region = self.rng.choice(REGIONS)
        self.note(f"puts seller {key} in the {region}")
        self.books.settle_in(key, region)
        self.deployment.ask(key, self.app.Seller.settle_in(region))

    def leave(self):
        if len(self.books.banked) > 1:
            key = self._any_seller()
            self.note(f"deletes seller {key}")
            self.deployment.ask(key, self.app.Seller.leave())
            self.books.leave(key, started={*self._market().orders.values()})

    def obstruct(self):
        self.correct(obstacle=self.rng.choice(OBSTACLES))

    def correct(self, key=None, obstacle=""):
        """Do what `leftfold set` does."""
        if key is None:
            key = self._any_seller()
        self.note(f"sets the obstacle of seller {key} to {obstacle!r}")
        ask = self.deployment.ask_system
        prepared = ask(
            operator_requests.PrepareCorrection("Seller", str(key), [f"obstacle={obstacle}"], [])
        )
        why = operator_requests.Attribution("set Seller", "operator", "a drawn step")
        ask(operator_requests.Correct(why, prepared.changes, prepared.key, prepared.type_id))
        self.cluster.reached["correction"] += 1

    def wait(self):
        """Let all timers, jobs and effects end."""
        for _ in self.deployment.attempts("the timers, jobs and effects end"):
            if not _is_busy(self.deployment.machine):
                return

    # Jobs, and parked or dropped items

    def _any(self, choices):
        return self.rng.choice(choices) if choices else None

    def cancel_job(self):
        if not self.deployment.machine.state.jobs.running:
            self.pay_out()
        if id := self._any([*self.deployment.machine.state.jobs.running]):
            self.note(f"cancels job {id}")
            done = self.deployment.ask_system(job_requests.CancelJob(id))
            self.cluster.reached["job cancelled"] += done.changed

    def retry_job(self, job=None):
        """Resume or retry it. One that needs both gets either first."""
        if job := job or self._any(self._unfinished_jobs()):
            resumes = job.left and self.rng.choice((True, not job.failed and not job.rejected))
            request = job_requests.ResumeJob if resumes else job_requests.RetryJob
            self.note(f"sends {request.__name__} for {job}")
            try:
                self.deployment.ask_system(request(job.id))
            except Rejected as refusal:
                self._check_refusal(refusal, self._market().orders[job.id])
                self.discard_job(job)
            else:
                self.cluster.reached["job resumed" if resumes else "job retried"] += 1

    def discard_job(self, job=None):
        if job := job or self._any(self._unfinished_jobs()):
            self.note(f"discards {job}")
            self.deployment.ask_system(job_requests.DiscardJob(job.id))
            self.books.orders[self._market().orders[job.id]].owed.clear()
            self.cluster.reached["job discarded"] += 1

    def retry_item(self, item=None):
        if item := item or self._any(self._items()):
            shelf, timer = item
            retry, _ = SHELVES[shelf]
            self.note(f"retries an item of order {_order_of(timer)} in {shelf}")
            try:
                self.cluster.reached["item retried"] += self.deployment.ask_system(
                    retry(timer.id)
                ).count
            except Rejected as refusal:
                if "deleted" not in refusal.reason:
                    self._check_refusal(refusal, _order_of(timer))
                self.discard_item(item)

    def discard_item(self, item=None):
        if item := item or self._any(self._items()):
            shelf, timer = item
            _, discard = SHELVES[shelf]
            self.note(f"discards an item of order {_order_of(timer)} in {shelf}")
            self.cluster.reached["item discarded"] += self.deployment.ask_system(
                discard(timer.id)
            ).count
            if timer.message_id == EFFECT:
                self.books.waived_receipts.add(_order_and_seller(decode_effect(timer.body)))
            else:
                self.books.orders[_order_of(timer)].owed.clear()

    def _check_refusal(self, refusal, order):
        """Only a change of the meaning since the order is a reason to refuse its retry."""
        require(
            order < self.books.meaning_changed_at,
            f"the retry of order {order} is refused: {refusal}",
        )

    # Releases

    def release(self):
        base, _ = self._active()
        release = next_release(base, self.releases, self.rng, next(self.numbers))
        self.releases.append(release)
        self.note(f"rolls out release {release.number}: {release.changes}")
        refusal = self._switch(release, self.deployment.upgrade)
        require(not (refusal and release.is_harmless), f"{release.changes} is refused: {refusal}")

    def roll_back(self):
        if previous := self.books.previous_release:
            self.note(f"rolls back to release {previous.number}")
            if not self._switch(previous, lambda build: self.deployment.activate(build, "back")):
                self.books.previous_release = None

    def roll_forward(self):
        """Try again the release that the replicas offer."""
        offered = self.releases[-1]
        build = build_of(source_of(offered))
        if self.cluster.build is build and not self.deployment.is_active(build):
            self.note(f"activates release {offered.number}")
            self._switch(offered, self.deployment.activate)

    def _switch(self, release, activate):
        """Returns why the release is refused, if it is."""
        before, _ = self._active()
        try:
            activate(build_of(source_of(release)))
        except UpgradeRefused as refusal:
            self.note(f"is refused: {refusal}")
            require(OBJECTION not in str(refusal), f"screening objects to correct code: {refusal}")
            return str(refusal)
        self.books.previous_release = before
        if release.meaning != before.meaning:
            self.books.meaning_changed_at = next(self.numbers)
        for number in release.backfills:
            if number not in self.books.orders:
                self.books.order(number, "BONUS", 0, EVERYWHERE)
        return ""

    # Backups

    def back_up(self):
        backup = backups.back_up(self.deployment.current_replica())
        _, build = self._active()
        self.backups.append((backup, build, deepcopy(self.books)))

    def lose_a_release(self):
        """Restore to before a release under which an older timer has paid. Timers are too short for
        the other steps to do that by chance, so this one is parked."""
        key = self._any_seller()
        self.correct(key, "fail timer")
        self.plan(key)
        self.wait()
        self.correct(key)
        self.back_up()
        self.release()
        self.wait()
        self.restore(self.backups[-1])

    def restore(self, chosen=None):
        if self.backups:
            backup, build, books = chosen or self.rng.choice(self.backups)
            self._worker.cancel()
            self.deployment.restore(backup, build)
            self.books = deepcopy(books)
            self._worker = self.cluster.spawn(self._run_effects())
            self._enter_forgotten_orders()

    def _enter_forgotten_orders(self):
        """Each goes to all sellers now, through a job, whatever started its transfers before."""
        paid = {number for number, _ in self.bank.keys}
        for number, kind, cents in self.named_orders:
            if number not in self.books.orders:
                self.note(f"enters order {number} again")
                self.books.order(number, kind, cents, EVERYWHERE)
                self.deployment.ask("", self.app.Market.pay_out(number, kind, cents, EVERYWHERE))
                self.cluster.reached["paid order entered again"] += number in paid


def _is_busy(machine):
    timers = machine.state.timers
    return bool(unblocked_jobs(machine)) or len(timers.by_id) > len(timers.parked)


def _order_and_seller(effect):
    fields = msgspec.msgpack.decode(effect.body)
    return fields["order"], fields["seller"]


def _order_of(timer):
    call = decode_effect(timer.body) if timer.message_id == EFFECT else timer
    return msgspec.msgpack.decode(call.body)["order"]
