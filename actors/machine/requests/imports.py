"""Turns the messages of a stream into commands, exactly once each.

A *source* is a stream or a file that is being imported. A *post* is a message that an actor of
another cluster has sent. A *dead letter* is a message that has failed, and is kept for an operator.

A source's dead letters are numbered from 1. If the importer stores them, the source is *tracked*,
and three counts divide them, with `retried <= stored <= set_aside`:

    up to `tracking.retried`   retried or discarded by an operator
    up to `tracking.stored`    safe in the importer's file
    up to `source.set_aside`   all that there have been

A message is accepted only after the one that the importer names as its predecessor, and the
source's position moves in the same step. So any number of importers may send the same messages, at
any time. A message that fails counts as consumed, or it would block all later ones. If it is a
post, it goes back to its sender with the reason; any other is dead-lettered. Only the latest dead
letters are kept, so if an importer stores them, no message is accepted that could evict one that is
not stored yet.

Posts are also counted by their sender, so a post that arrives again through another stream is
skipped. So is the second return of one post (machine_state/returned_posts.py).
"""

from zlib import crc32

from attrs import define, evolve
from msgspec import UNSET

from ...app import App
from ...codec.message_sizes import outside_bytes_max
from ...codec.parser_limits import describe_with_limit
from ...context import effect_key
from ...errors import Rejected
from ...limits import (
    DEAD_LETTERS_MAX,
    POST_ENVELOPE_BYTES,
    SENDERS_MAX,
    STREAM_NAME_BYTES_MAX,
)
from ...machine_state.pending_effects import EFFECT, NEVER_NS, Outcome, PendingEffect, Phase
from ...machine_state.state import State
from ...machine_state.streams import (
    RETRY_MARK,
    Source,
    Tracking,
    failure_in,
    next_digest,
    sources_max,
)
from ...machine_state.timers import Timer
from ...post import CLUSTER_NAME, CLUSTER_NAME_RULE, POST, EncodedCommand, Post, by_id
from ...protocol import wordings
from ...protocol.failure import Code, shortened
from ...protocol.plain_text import shown
from ...protocol.slot_layout import Status
from ...schema.routes import encode_body
from ...system_messages.system_requests import (
    DiscardDeadLetters,
    Done,
    ForgetSource,
    ImportMessage,
    NameCluster,
    ReadSource,
    RetryDeadLetter,
    SourceState,
    StoredDeadLetters,
)
from ..execution import Executor
from ..lifetimes import ORPHANED, is_orphaned

RENAME = " (`leftfold streams --rename` corrects a wrong name)"


def check_name(name: str) -> None:
    """Refuse an invalid source or hold name."""
    if not 0 < len(name.encode()) <= STREAM_NAME_BYTES_MAX:
        raise Rejected(f"a name has 1 to {STREAM_NAME_BYTES_MAX} bytes")


@define(eq=False)
class Imports:
    """Handles the requests of importers."""

    app: App
    state: State
    executor: Executor

    def read(self, request: ReadSource) -> SourceState:
        """Return the source's position."""
        source = self.state.streams.sources.get(request.name) or Source()
        rules = self.executor.context._rules  # pyright: ignore[reportPrivateUsage]
        tracking = self.state.streams.tracking_of(request.name)
        checksum = crc32(self.app.written.schema_json())  # An importer does not know the log's ids.
        return SourceState(
            source, checksum, rules.dead_letters_kept, tracking, rules.sources_recognized
        )

    def forget(self, request: ForgetSource) -> Done:
        """Forget a source, so that the next import of this name begins with the first message."""
        was_there = self.state.streams.sources.pop(request.name, None) is not None
        if was_there:
            self.state.streams.forgotten += 1
        self.state.streams.set_tracking(request.name, None)
        return Done(was_there)

    def name_cluster(self, request: NameCluster) -> Done:
        """Name this cluster, and refuse a second name, under which its posts would be mistaken for
        another sender's."""
        current_name = self.state.streams.cluster_name
        if not CLUSTER_NAME.fullmatch(request.name):
            raise Rejected(CLUSTER_NAME_RULE)
        if current_name not in ("", request.name) and not request.rename:
            raise Rejected(
                wordings.WRONG_CLUSTER_NAME.text(
                    self.executor.rules, name=current_name, given=request.name, remedy=RENAME
                )
            )
        self.state.streams.cluster_name = request.name
        return Done(current_name != request.name)

    def take(self, request: ImportMessage) -> Done:
        """Consume one message. The reply is false if the message is not the next one, or if too
        many dead letters have yet to be stored."""
        sources = self.state.streams.sources
        source = sources.get(request.source)
        if source is None:
            check_name(request.source)
            if len(sources) >= sources_max(self.executor.rules):
                limit = sources_max(self.executor.rules)
                raise Rejected(f"there are {limit} sources: forget one that has ended")
            source = Source()
        if not source.taken and request.post and (reason := self._misdirected(request.post)):
            raise Rejected(reason + RENAME)  # The whole stream is at fault, not one message.
        is_next = request.previous == source.position and request.position != source.position
        if not is_next:
            return Done(False)
        streams = self.state.streams
        if request.tracked:
            tracking = streams.tracking_of(request.source)
            if tracking is None:
                # The tracking begins now, so earlier dead letters count as stored and as retried.
                tracking = Tracking(self.state.time_ns, source.set_aside, source.set_aside)
                streams.set_tracking(request.source, tracking)
            if source.set_aside - tracking.stored >= DEAD_LETTERS_MAX:
                return Done(False)
            # `ordinal` counts all the stream's messages so far, so any not taken were lost.
            tracking.skipped = max(0, request.ordinal - source.taken - 1)
        sources[request.source] = source
        source.position, source.checksum = request.position, request.checksum
        source.taken += 1
        if source.origin:  # It records what the source held, to recognize it later (origins.py).
            source.origin.digest = next_digest(source.origin.digest, request.checksum)
        failure = self._execute(request, source)
        if failure is not None:
            self._dead_letter(source, request.position, failure)
        return Done(True)

    def note_stored(self, request: StoredDeadLetters) -> Done:
        """Record that an importer has stored these dead letters, which makes room for further
        ones."""
        source, tracking = self._tracked(request.source, request.series)
        before = tracking.stored
        tracking.stored = max(before, min(request.up_to, source.set_aside))
        return Done(tracking.stored > before)

    def retry(self, request: RetryDeadLetter) -> Done:
        """Run the next dead letter. If it fails again, it becomes a new one."""
        source, tracking = self._tracked(request.source, request.series)
        is_next = request.number == tracking.retried + 1
        is_stored = request.number <= tracking.stored
        has_room = source.set_aside - tracking.stored < DEAD_LETTERS_MAX
        if not (is_next and is_stored and has_room):
            return Done(False)
        tracking.retried = request.number
        failure = self._execute(request, source)
        if failure is not None:
            self._dead_letter(source, f"{RETRY_MARK}{request.number}", failure)
        return Done(True)

    def discard(self, request: DiscardDeadLetters) -> Done:
        """Count dead letters as retried."""
        _, tracking = self._tracked(request.source, request.series)
        before = tracking.retried
        tracking.retried = max(before, min(request.up_to, tracking.stored))
        return Done(tracking.retried > before)

    def _dead_letter(self, source: Source, position: str, reason: str) -> None:
        self.executor.note_failure(Status.BAD_REQUEST, reason)
        source.add_dead_letter(position, reason)

    def _tracked(self, name: str, series: int) -> tuple[Source, Tracking]:
        """Return a tracked source and its tracking, or raise Rejected. `series` is the log time at
        which the tracking began, which tells it from that of a forgotten source with this name."""
        tracking = self.state.streams.tracking_of(name)
        if tracking is None or tracking.series != series:
            raise Rejected("the source of these dead letters was forgotten")
        return self.state.streams.sources[name], tracking

    def _cause_of(self, request: ImportMessage | RetryDeadLetter) -> object:
        """Return a message's *cause*: the value from which the idempotency keys of the effects that
        it starts are derived.

        A cluster that was restored from a backup imports some messages again, and must derive the
        same keys. It may number its dead letters differently, though, so a retry has the cause of
        the message's first attempt, and not one with the dead letter's number.
        """
        if isinstance(request, RetryDeadLetter) and not request.position:
            # This is the cause as it was before cluster version 9.
            return request.source, request.series, request.number
        return request.source, request.position, request.checksum, self.state.streams.forgotten

    def _execute(self, request: ImportMessage | RetryDeadLetter, source: Source) -> str | None:
        """Run a message, and return the reason to dead-letter it, or None.

        A message that is no post just runs its command. A post is validated, and is skipped if it
        is a repeat. Then, if it has a `failure`, it is one of this cluster's own posts that has
        come back, and goes to the actor that posted it. Otherwise its command runs, and if that
        fails, the post is sent back.
        """
        streams = self.state.streams
        post = request.post
        if post is None:
            if request.command is None:
                # `unreadable` says why the importer could not read the message. Without such a
                # reason, the importer only wants the message to count as consumed.
                is_skipped = not request.unreadable and self.executor.rules.sources_recognized
                return None if is_skipped else request.unreadable
            return self._run(request.command, self._cause_of(request))
        if not CLUSTER_NAME.fullmatch(request.sender):
            return CLUSTER_NAME_RULE
        # Remove the fields that the active cluster version does not know.
        has_lifetimes = self.executor.context._rules.transactions  # pyright: ignore[reportPrivateUsage]
        if not has_lifetimes:
            post = evolve(post, posted=UNSET)
        has_originals = self.executor.rules.posts_returned_once
        if not has_originals:
            post = evolve(post, original=UNSET)
        bytes_max = outside_bytes_max(self.executor.rules) + POST_ENVELOPE_BYTES
        if len(encode_body(post)) > bytes_max:
            return f"a post has at most {bytes_max} bytes"
        if reason := self._misdirected(post):
            return reason
        # A sender's posts have rising stamps, so one whose stamp is not above the last is a repeat.
        last_stamp = streams.senders.get(request.sender)
        if last_stamp is None and len(streams.senders) >= SENDERS_MAX:
            return f"{SENDERS_MAX} other clusters have posted to this one"
        if last_stamp is None or post.stamp > last_stamp:
            streams.senders[request.sender] = post.stamp
        elif type(request) is ImportMessage:
            source.repeated += 1
            return None
        elif post.failure is None:
            # This is the retry of a dead letter, and a later post has been taken since. Only a
            # returned post goes on, since its stamp was recorded before it became a dead letter.
            return wordings.POST_OVERTAKEN.text(self.executor.rules)
        cause = request.sender, post.stamp
        post = evolve(post, to=request.sender)  # From here on, `to` names the other cluster.
        if post.failure is not None:
            return self._return_once(post, cause, source, is_retry=type(request) is RetryDeadLetter)
        failure = self._run(post.command, cause)
        if failure is not None:
            self.executor.note_failure(Status.BAD_REQUEST, failure)
            source.returned += 1
            # A stamp is the time, index, ordinal and number with which the post was emitted.
            # `posted` is its index and ordinal: the position of the command that has posted it.
            posted = post.stamp[1:3] if has_lifetimes else UNSET
            original = post.stamp if has_originals else UNSET
            returned = evolve(post, failure=shortened(failure), posted=posted, original=original)
            self.executor.committer.emit_post(returned, 1)
        return None

    def _misdirected(self, post: Post) -> str:
        """Return the reason to refuse a post that is addressed to another cluster, or ""."""
        name = self.state.streams.cluster_name
        return "" if name in ("", post.to) else f"a post is for {post.to}, and this is {name}"

    def _run(self, command: EncodedCommand, cause: object) -> str | None:
        """Run a command; returns why it failed, if it did."""
        # A command that comes by name has the message id 0, and its body begins with the name and a
        # zero byte. It still has that id after `by_id` if this cluster does not know the name.
        command = by_id(command, self.state.ids)
        if not command.message_id and self.state.ids:
            unknown_name, _, _ = command.body.partition(bytes(1))
            return f"no actor takes {shown(unknown_name.decode(errors='replace'))}"
        route = self.app.commands.get(command.message_id)
        if route is not None and route.actor.key.__name__ != command.key_type:
            return f"the keys of {route.actor.name} are {route.actor.key.__name__}"
        if route is not None and route.method.internal and route.message not in self.app.imports:
            name = route.message.__name__
            return f"{name} is internal: list it in App(imports=[{name}])"
        return failure_in(self.executor.run_imported(command, cause))

    def _return_once(
        self, post: Post, cause: object, source: Source, *, is_retry: bool
    ) -> str | None:
        """Return a post to its sender as `_return_post` does, unless it was returned before.

        A cluster that is restored from a backup may import a post again, and so return it again
        with a new stamp. `post.original` is the stamp with which the post was first sent, which
        identifies such a repeat. Older cluster versions leave it unset.
        """
        if post.original is UNSET:
            return self._return_post(post, cause)
        returns = self.state.streams.returned_posts()
        if returns.is_handled(post.to, post.original):
            source.repeated += 1
            return None
        if returns.is_forgotten(post.original):
            return "a restore has forgotten that this returned post was sent: discard it"
        if returns.is_too_old(post.to, post.original) and not is_retry:
            return "this old post may have been returned before: discard it if so, or else retry it"
        failure = self._return_post(post, cause)
        if failure is None:  # A dead letter is handled when it is retried.
            returns.note_handled(post.to, post.original)
        return failure

    def _return_post(self, post: Post, cause: object) -> str | None:
        """Return a failed post to its sender. Returns the reason if that is impossible.

        The post is wrapped as a finished effect, so that it takes the same path as an effect's
        result. Usually the sender's @on_returned method runs at once. In three cases the post is
        kept as a timer instead: the sender was deleted (the post is an *orphan*), the sender is
        quarantined, or the method has failed.
        """
        state, command = self.state, by_id(post.command, self.state.ids)
        sender = post.sender_type, post.sender_key
        route = self.app.results.get((post.sender_type, command.message_id))
        if route is None or route.method.kind != "on_returned":
            return f"no @on_returned method takes message {command.message_id}"
        if post.sender_key not in state.actors[post.sender_type] and post.posted is UNSET:
            return f"the {route.actor.name} that has posted it is not in this cluster"
        effect = PendingEffect(
            effect_key(state, cause),
            command.message_id,
            command.version,
            command.body,
            state.time_ns,
            NEVER_NS,
            Phase.FINISHED,
            outcome=Outcome(POST, 0, encode_body(post)),
        )
        try:
            message, returned = self.app.decode_effect(post.sender_type, effect)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (a validator may raise anything)
            return f"the returned post cannot be read: {describe_with_limit(error)}"
        failure = None
        is_orphan = is_orphaned(state, *sender, effect)
        if is_orphan:
            self.executor.note_orphan(*sender, message, returned)
        elif sender not in state.quarantined:
            failure = self.executor.run_result(*sender, message, returned, effect.key)
            if failure is None:
                # Versions without rollback report no failure, but quarantine the actor instead.
                quarantine = state.quarantined.get(sender)
                return None if quarantine is None else str(quarantine)
        # The post has to be kept. If its method has rejected it, it is *dropped* into a dead-letter
        # queue, and so needs no room among the timers.
        is_dropped = failure is not None and failure.code is Code.DROPPED
        if len(state.timers.by_id) >= self.executor.committer.timers_max and not is_dropped:
            if is_orphan:
                return f"{ORPHANED}, and there is no room to park it"
            if failure is not None:
                return f"{failure.replicated}, and there is no room to park it"
            return "its sender is quarantined, and there is no room to keep it"
        id = state.timers.reserve(self.executor.context.position, self.executor.rules)
        timer = Timer(id, state.time_ns, *sender, EFFECT, encode_body(effect))
        if is_orphan:
            state.timers.park(timer, ORPHANED)
        elif failure is None:  # The timer fires when the sender's quarantine ends.
            state.timers.set(timer)
        self.executor.committer.park(timer, failure)  # This does nothing without a failure.
        return None
