"""Answers the system requests of web servers (system_messages/web_requests.py), and runs wills.

A *will* is a command that runs when a page has disconnected. Its *owner* is that page, or its user.
A will is *admitted* if its guard has accepted the user in advance, so that it still runs after the
user has lost access. A *receipt* is the stored reply for an idempotency key.

A request's `stamp` says which build the web server has relied on, so that a method which a release
has since withdrawn from the web is refused (withdrawn_methods.py). `state.clock_ns` is log time
without the periods in which no request could be served, so an outage expires no receipt or will.
"""

from attrs import define, evolve

from ...app import App
from ...errors import Rejected
from ...limits import DEBTS_MAX, JOBS_MAX, OUTSIDE_BYTES_MAX
from ...machine_state.receipts import GUEST, RETENTION_NS, Receipt
from ...machine_state.sessions import Session
from ...machine_state.state import State
from ...machine_state.wills import OWNERS_MAX, Bequest, OnBehalf, bequest_of
from ...post import EncodedCommand
from ...protocol.rejection import without_details
from ...protocol.slot_layout import REPLY, Status
from ...system_messages import web_requests as requests
from ...system_messages.system_requests import Done
from ...system_messages.web_requests import DIGEST_BYTES, OWNER_BYTES, Outcome
from ..answers import REJECTED, Answer
from ..execution import Executor
from ..recording.creation_log import CreationLog
from ..transaction_context import TransactionContext
from ..withdrawn_methods import WITHDRAWN, is_withdrawn
from .web_rules import build_checksum

OWNERS_PER_ENTRY_MAX = 128
"""One TIME entry runs the wills of at most this many owners."""
NOT_RUN = {
    Status.UNKNOWN_MESSAGE,
    Status.BAD_REQUEST,
    Status.TOO_MANY_ACTORS,
    Status.QUARANTINED,
    Status.FORBIDDEN,
}
"""The statuses after which no handler has seen the command, so a retry with the same key may still
run it. The exception is a handler that has raised `Forbidden`."""


@define(eq=False)
class WebRequests:
    """Answers a web server's request. An instance lives for one request."""

    app: App
    state: State
    executor: Executor

    def run_once(self, request: requests.RunOnce) -> Outcome:
        """Run a command with an idempotency key, or repeat its reply."""
        return _for_server(self._run_once(request), request.with_details)

    def _run_once(self, request: requests.RunOnce) -> Outcome:
        """Answer from the key's receipt if it has one. Otherwise run the command, and store a
        receipt unless no handler has seen the command. The *fingerprint* identifies the request, so
        that a key which is used again for another request is refused."""
        state, receipts, clock_ns = self.state, self.state.receipts, self.state.clock_ns
        # The number of receipts is limited for each caller, and a guest counts by its id.
        if request.guest:
            caller = GUEST + request.guest.hex()
        else:
            caller = self.executor.context.caller or ""
        receipts.expire(clock_ns)
        receipt = receipts.by_key.get(request.key)
        if receipt is not None and receipt.fingerprint != request.fingerprint:
            return Outcome(requests.KEY_REUSED, 0, 0, b"")
        if receipt is not None:
            return Outcome(receipt.status, receipt.message_id, receipt.version, receipt.body)
        # Older web servers use the key as the id of a session with one request.
        session = state.sessions.find(request.key)
        if session is not None and session.replies and self._is_own(session, caller):
            slot = session.replies[0]  # The stored reply: a REPLY header, and then the body.
            length, _, id, *_, status, version = REPLY.unpack_from(slot)
            return Outcome(status, id, version, slot[REPLY.size : length])
        if not receipts.has_room(caller, request.keys_max):
            return Outcome(requests.NO_KEYS_LEFT, 0, 0, b"")
        command = request.command
        if is_withdrawn(self.app, state, command.message_id, request.stamp):
            return self._outcome((Status.UNKNOWN_MESSAGE, 0, WITHDRAWN))
        answer = self.executor.command_loop.run_enclosed(
            command.message_id, command.version, command.key, command.body
        )
        # `answer` is None if C has left the command to Python.
        outcome = self._outcome(answer or self._run(command, None))
        is_forbidden_by_handler = self.executor.forbidden_at == self.executor.context.position
        if outcome.status not in NOT_RUN or is_forbidden_by_handler:
            reply = outcome.status, outcome.message_id, outcome.version, outcome.body
            expires_ns = clock_ns + RETENTION_NS
            receipts.add(Receipt(request.key, request.fingerprint, caller, expires_ns, *reply))
        return outcome

    def _is_own(self, session: Session, caller: str) -> bool:
        """Return whether this caller may get the reply that a session has stored. Under older
        rules, any caller with the key may."""
        rules = self.executor.context._rules  # pyright: ignore[reportPrivateUsage]
        return not rules.key_sessions_owned or session.caller.decode() == caller

    def set_will(self, request: requests.SetWill) -> Done:
        """Add or cancel a will. It runs after `request.grace_ns`, unless `keep_present` postpones
        it. With `request.former_owner`, the will moves from that owner to the new one."""
        state = self.state
        if request.cancel:
            state.wills.cancel(request.owner, request.command)
        elif is_withdrawn(self.app, state, request.command.message_id, request.stamp):
            raise Rejected(WITHDRAWN.decode())
        else:
            caller, deadline_ns = self.executor.context.caller, state.clock_ns + request.grace_ns
            is_admitted = self._is_admitted(request, caller)
            state.wills.add(
                request.owner, caller or "", request.command, deadline_ns, is_admitted=is_admitted
            )
            if request.former_owner:
                state.wills.cancel(request.former_owner, request.command)
        return Done(True)

    def _is_admitted(self, request: requests.SetWill, caller: str | None) -> bool:
        """Return whether a will is admitted: its user has access now, or had it on this page. Only
        a will of a page's presence can be, if its method is guarded and marked `leaves=True`."""
        command, id = request.command, request.command.message_id
        if not (request.is_presence and id in self.executor.guarded and self._leaves(command)):
            return False
        owners = request.owner, request.former_owner
        if any(self.state.wills.has_admitted(owner, command) for owner in owners):
            return True
        # The guard of a missing actor may admit anyone, until another user creates it.
        target = self.executor.guarded[id]
        if command.key not in target.instances and not target.actor.is_keyless:
            return False
        return self.executor.check_access(id, command.key, caller) is None

    def _leaves(self, command: EncodedCommand) -> bool:
        """Return whether the command's method is marked `leaves=True`."""
        route = self.app.commands.get(command.message_id)
        return route is not None and route.method.leaves

    def keep_present(self, request: requests.KeepPresent) -> Done:
        """Postpone the wills of connected callers. `request.owners` has their ids, end to end."""
        deadline_ns = self.state.clock_ns + request.grace_ns
        for at in range(0, len(request.owners), OWNER_BYTES):
            self.state.wills.postpone(request.owners[at : at + OWNER_BYTES], deadline_ns)
        return Done(True)

    def run_wills(self, ordinal: int, wait_ns: int = 0) -> None:
        """Run the wills that were due `wait_ns` ago, starting at this ordinal of a TIME entry.
        Replies are dropped."""
        wills, rules = self.state.wills, self.executor.context._rules  # pyright: ignore[reportPrivateUsage]
        due = wills.take_due(self.state.clock_ns, OWNERS_PER_ENTRY_MAX, wait_ns)
        # A *testator* is an owner with its wills. These have left `wills.by_owner`, but must still
        # lose their admissions if an earlier will deletes their actor.
        wills.running = [testator for testator in due if testator.admitted]
        # A *bequest* is a user with a command. This has those that have run in this entry, each
        # with whether it ran as an admitted will.
        ran_as_admitted: dict[Bequest, bool] = {}
        for testator in due:
            for number, command in enumerate(testator.commands):
                # A later build may have removed the method's `leaves` mark.
                is_admitted = testator.has_admitted(command) and self._leaves(command)
                if rules.wills_wait_for_last_page and testator.caller:
                    # A user's pages may all have the same will. Skip it if it has just run, unless
                    # only this copy is admitted. Also skip it if another page still has it.
                    bequest = bequest_of(testator.caller, command)
                    if bequest in ran_as_admitted and (ran_as_admitted[bequest] or not is_admitted):
                        continue
                    if wills.holds(bequest, is_admitted=is_admitted):
                        continue
                    ran_as_admitted[bequest] = is_admitted
                self.executor.begin(ordinal, command.message_id)
                cause = OnBehalf(testator.caller, testator.owner, testator.deadline_ns, number)
                self._run(command, cause, is_admitted=is_admitted)
                ordinal += 1
        wills.running = []

    def _run(self, command: EncodedCommand, cause: object, *, is_admitted: bool = False) -> Answer:
        route = self.app.commands.get(command.message_id)
        if route is not None and route.method.internal:
            return Status.UNKNOWN_MESSAGE, 0, b"no actor takes this message from a client"
        return self.executor.run_imported(command, cause, is_trusted=is_admitted)

    def _outcome(self, answer: Answer) -> Outcome:
        status, id, body = answer
        return Outcome(int(status), id, self.app.versions.get(id, 0), body)

    # Queries

    def read_changes(self, request: requests.ReadChanges) -> requests.Changes:
        """Return what has changed since an index. If the change log cannot tell, the answer names
        every actor type. The replica only begins to record changes when a web server first asks."""
        state, log = self.state, self.executor.change_log
        status = build_checksum(state.build), bool(state.wills.by_owner), self._creations.last_index
        usage = self._usage() if request.with_usage else None
        batch = None
        log.note_load(request.load)
        if request.after is not None:
            if log.changed is None:
                log.changed = set()
                self.executor.observe(None, log.changed)
            batch = log.since(request.after, state.index)
        if batch is None:
            return requests.Changes(None, [*self.app.actor_types], *status, usage=usage)
        actors = None if batch.actors is None else [*batch.actors]
        entries = tuple(batch.entries.items())
        return requests.Changes(actors, [*batch.actor_types], *status, entries, usage)

    def _usage(self) -> requests.SharedUsage:
        """Return how much is used of each limit that all users share, in percent."""
        state, jobs = self.state, self.state.jobs
        limits = self.executor.context._limits  # pyright: ignore[reportPrivateUsage]
        return requests.SharedUsage(
            actors=100 * state.actors_count // limits.actors_max,
            timers=100 * len(state.timers.by_id) // limits.timers_max,
            jobs=max(100 * len(jobs.running) // JOBS_MAX, 100 * len(jobs.debts) // DEBTS_MAX),
            wills=100 * len(state.wills.by_owner) // OWNERS_MAX,
            memory=self.executor.observers.memory_percent(),
            sessions=100 * state.sessions.lasting_count // limits.sessions_max,
        )

    def read_build(self, request: requests.ReadBuild) -> requests.BuildPart:
        """A part of the active build's record."""
        build, offset = self.state.build, request.offset
        return requests.BuildPart(
            build_checksum(build), build[offset : offset + OUTSIDE_BYTES_MAX], len(build)
        )

    def find_actor(self, request: requests.FindActor) -> requests.Existence:
        """Whether the actor exists. A caller whom the command's guard refuses must not learn that."""
        executor, id = self.executor, request.message_id
        if id in executor.guarded and executor.check_query_access(id, request.key, request.caller):
            return requests.Existence(exists=False, is_forbidden=True)
        return requests.Existence(request.key in self.state.actors.get(request.actor_type, ()))

    def find_keys(self, request: requests.FindKeys) -> requests.UsedKeys:
        """Say which of the keys `run_once` would answer from a stored reply. `request.keys` has
        their digests, end to end."""
        receipts, sessions, keys = self.state.receipts.by_key, self.state.sessions, request.keys
        starts = range(0, len(keys) - DIGEST_BYTES + 1, DIGEST_BYTES)
        digests = (keys[at : at + DIGEST_BYTES] for at in starts)
        return requests.UsedKeys(
            [key in receipts or sessions.find(key) is not None for key in digests]
        )

    def read_creations(self, request: requests.ReadCreations) -> requests.Creations:
        """The actors that commands have created."""
        return self._creations.after(request.after, request.targets_after)

    @property
    def _creations(self) -> CreationLog:
        context = self.executor.context
        assert isinstance(context, TransactionContext), "these requests need cluster version 6"
        return context._creations  # pyright: ignore[reportPrivateUsage]


def _for_server(outcome: Outcome, with_details: bool) -> Outcome:
    """Return an outcome as the web server has asked for it: without `with_details`, a rejection
    loses its fields."""
    if with_details or outcome.status != REJECTED:
        return outcome
    return evolve(outcome, body=without_details(outcome.body))
