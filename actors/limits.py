"""The limits that are part of the replicated state (invariant I10 in ARCHITECTURE.md: everything
has a limit).

They affect replies, so all replicas of a cluster must use the same ones. The
runtime stores them with the cluster's identity, and the active build may raise some. Limits of rings
and sockets belong to the runtime.
"""

import attrs
from attrs import frozen

SECOND_NS = 1_000_000_000

# These are the same in all clusters. Changing one requires a new rule (rules.py).
MESSAGE_BYTES_MAX = 256 << 10
"""The size limit of a command's arguments, a reply or any other message, from cluster version 13
on."""
SMALL_MESSAGE_BYTES_MAX = 60 << 10
"""The limit of a reply, an event, a timer or a send before cluster version 13. A longer message is
called large."""
OUTSIDE_BYTES_MAX = 48 << 10
"""The limit of an effect, its result, a post or an imported command before cluster version 13. It
is still the size of whatever must reach even an old client: a batch of exported events, a part of a
build, and a rejection's fields."""
POST_ENVELOPE_BYTES = 4_096
"""The room that a post needs for its two keys and a reason."""
OUTPUTS_MAX = 10_000
LARGE_OUTPUTS_BYTES_MAX = 64 << 20
"""The total size of one command's large messages. It grows in proportion if the App raises its
limit on outputs above OUTPUTS_MAX."""
LARGE_REPLIES_BYTES_MAX = 256 << 20
"""The limit of the large replies that all sessions keep. Beyond it, the older ones are
forgotten."""
LARGE_DROPPED_BYTES_MAX = 64 << 20
"""Before cluster version 16, this limited large dropped timers, large dropped results, and one class's
large given-up effects."""
NOTE_BYTES_MAX = 240
"""How much of the error of an effect, a post or an imported message is kept."""
HOLDS_MAX = 64
"""The most retention holds. Each exporter has one, and so does each cluster to which this one
posts."""
KNOWN_SOURCES_MAX = 16_384
"""The most sources (imported streams and files) that a cluster remembers."""
SOURCES_MAX = 64
"""The sources that an overview shows, and before cluster version 16 all that a cluster could have."""
LOCATIONS_MAX = 4
"""The paths or servers that are remembered for one source."""
HOLDS_RESERVE = 16
"""Extra holds beyond HOLDS_MAX, for posts that cannot be refused
(machine/replay_only/shared_limits.py)."""
SESSIONS_RESERVE = 1_024
"""How far the sessions of workers and operators may exceed `sessions_max`."""
SENDERS_MAX = 1_024
"""The most other clusters whose posts a cluster accepts."""
RETURNS_KEPT_MAX = 10_000
"""How many returned posts are remembered for each other cluster."""
TERMS_KEPT_MAX = 1_000
"""The number of Raft terms after a restore during which the cluster still recognizes a returning
post whose sending the restore has erased."""
STREAM_NAME_BYTES_MAX = 128
CLUSTER_NAME_MAX = 48
DEAD_LETTERS_MAX = 100
"""How many of a source's latest dead letters the state keeps."""
JOBS_MAX = 10_000
"""This many jobs may run at the same time."""
DEBTS_MAX = 100_000
"""No job starts while this many jobs are debts, which have ended with work undone
(machine_state/jobs.py). An app in which one job fails each hour reaches this in eleven years."""
MIGRATION_OUTPUTS_MAX = 20_000_000
"""The limit of a migration's outputs. A migration may emit an event, or set a timer, for every
actor."""
RAISED_MAX = {"outputs_per_command_max": MIGRATION_OUTPUTS_MAX, "timers_max": 100_000_000}
"""How far an App may raise a limit."""
HOLD_BYTES, HOLD_AGE_NS = 256 << 20, 7 * 86_400 * SECOND_NS
"""The default limits of a retention hold before cluster version 16. Since then, a hold has no
limits by default."""
HOLD_BYTES_MAX = 4 << 30
"""The highest limit on a hold's bytes that an operator can choose."""
NO_LIMIT = (1 << 63) - 1

ANSWER_BYTES_MAX = 8 << 20
"""The size limit of a query's answer. Answers are not in the log, so changing this needs no
rule."""

KEY_LENGTH_MAX = (1 << 16) - 1
"""A key's length has 16 bits on the wire."""
CHUNK_BYTES_MIN = 4_096
"""A snapshot is written at least a page at a time."""


@frozen(kw_only=True)
class Limits:
    """The limits of a cluster, which a test can lower. Raises ValueError if they are inconsistent.

    Unless you change them, `reply_bytes_max` and `message_bytes_max` allow 256 KiB. The signature
    shows the values under which old logs replay.

    ```python
    fold = Folded(app, limits=Limits(actors_max=1))
    fold.at(Account, "alice").deposit(100)
    with pytest.raises(TooManyActors):
        fold.at(Account, "bob").deposit(100)
    ```
    """

    sessions_max: int = 200_000
    session_timeout_ns: int = 3_600 * SECOND_NS
    # How many requests a session may have in flight, and so also how many replies it keeps.
    session_window: int = 4_096
    # The size of the replies that one session keeps. At this size, the client must confirm some
    # before it sends more.
    session_replies_bytes_max: int = 1 << 20
    reply_bytes_max: int = SMALL_MESSAGE_BYTES_MAX
    reason_bytes_max: int = 512
    key_bytes_max: int = 1_024
    actors_max: int = 20_000_000
    # How many sends, events and timer changes one command may have, including those of the handlers
    # that its sends call.
    outputs_per_command_max: int = OUTPUTS_MAX
    send_depth_max: int = 16
    # The size of a message that is sent, emitted or put into a timer.
    message_bytes_max: int = SMALL_MESSAGE_BYTES_MAX
    # Pending effects count as timers. There is a reserve of the same size
    # (machine/replay_only/shared_limits.py).
    timers_max: int = 1_000_000
    timers_per_entry: int = 1_000
    events_kept_max: int = 100_000
    events_kept_bytes_max: int = 16 << 20
    snapshot_chunk_bytes: int = 64 << 10

    def __attrs_post_init__(self) -> None:
        for field in attrs.fields(type(self)):
            value: int = getattr(self, field.name)
            if value <= 0:
                raise ValueError(f"Limits: {field.name} must be positive, not {value}")
        if self.key_bytes_max > KEY_LENGTH_MAX:
            raise ValueError(f"Limits: key_bytes_max must be at most {KEY_LENGTH_MAX:,}")
        if self.snapshot_chunk_bytes < CHUNK_BYTES_MIN:
            raise ValueError(f"Limits: snapshot_chunk_bytes must be at least {CHUNK_BYTES_MIN:,}")
        # A session may always keep at least one reply of the largest size.
        self._check_fits("reply_bytes_max", into="session_replies_bytes_max")
        self._check_fits("reason_bytes_max", into="reply_bytes_max")
        # One event of the largest size fits among the kept ones.
        self._check_fits("message_bytes_max", "key_bytes_max", into="events_kept_bytes_max")

    def _check_fits(self, *parts: str, into: str) -> None:
        needed: int = sum(getattr(self, part) for part in parts)
        if needed > getattr(self, into):
            raise ValueError(
                f"Limits: {into} must be at least {' + '.join(parts)}, which is {needed:,}: "
                f"raise {into}, or lower {parts[0]}"
            )

    def raised(self, limits: dict[str, int]) -> Limits:
        """Return these limits, with each one replaced by its value in `limits` if that is
        higher."""
        higher = {name: value for name, value in limits.items() if value > getattr(self, name)}
        return attrs.evolve(self, **higher) if higher else self


def enlarged(limits: Limits) -> Limits:
    """Return the limits that apply from cluster version 13 on, which allow larger messages.

    The stored limits stay as they are, since old logs replay under them. A limit is not enlarged if
    a test has changed it, or if the kept replies or events would have no room for one such message.
    """
    rooms = {
        "reply_bytes_max": limits.session_replies_bytes_max,
        "message_bytes_max": limits.events_kept_bytes_max - limits.key_bytes_max,
    }
    for name, room in rooms.items():
        if getattr(limits, name) == SMALL_MESSAGE_BYTES_MAX and room >= MESSAGE_BYTES_MAX:
            limits = attrs.evolve(limits, **{name: MESSAGE_BYTES_MAX})
    return limits
