"""A Redis-compatible cache: `leftfold run leftfold.actors.cache:app --resp 6379`.

commands.py      the table of all commands              keyspace.py      one database: keys, values, expiry
strings.py numbers.py bits.py hashes.py keys.py scans.py   the commands
transactions.py  WATCH                                  scripts.py, lua.py, lua_limits.py   EVAL
replies.py       Redis's replies as bytes               long_replies.py  replies of any size
glob.py          the patterns of KEYS and SCAN          execution.py     what a command may need
dumps.py         DUMP and RESTORE                       diagnostics.py   MEMORY and DEBUG
plain_sets.c     SET without options                    dict_keys.c      the steps of SCAN
tables.py        a database with its values in a Table

The *gateway*, the process of a replica that owns the sockets, parses Redis's protocol (RESP) and
sends the commands here. One `Cache` actor holds 16 databases. The Redis commands that a client
pipelines become one command in the log, `Execute`, whose reply is all their replies as bytes. If
all of them only read, they become the query `Read`. This amortizes the cost of a session, a log
entry and a reply over many Redis commands, but none is answered until the slowest is done. A
transaction is `EXEC n`, followed by its n commands; `EXEC n watch` executes only if the watched
keys are unchanged. A *word* is a command's name or one of its arguments.

A request that is too large for one log command arrives as several `Piece`s. Replies are limited
too: near the limit, the actor stops and reports in `Replies.done` how many commands it executed,
and the gateway resends the others. A transaction is never split. An overlong reply carries its
first part, and the gateway fetches the rest with `More`.

Commands use *log time*, the leader's clock as the log records it. Queries use the gateway's time,
since log time stands still while nothing is written. An expired key is invisible to every command,
and a timer later frees its memory.
"""

from typing import cast

import msgspec
from attrs import Factory

from leftfold import App, Command, Context, actor, handler, message, on_timer, query, state
from leftfold.actors._native import table_sets as plain_sets

from . import replies as resp
from . import tables
from .commands import COMMANDS as COMMANDS
from .commands import EXACT, EXACT_READS, carry_out
from .commands import Entry as Entry
from .execution import DATABASES, Execution
from .keyspace import KEYS_MAX, VALUE_BYTES_MAX, Keyspace, parse_integer
from .long_replies import QUERIES, RESTS
from .transactions import Watch, end_watch

MS_NS = 1_000_000
ENOUGH_BYTES = 8 << 10
"""No further command is started once the replies reach this size."""
SETS_MAX = ENOUGH_BYTES // len(resp.OK)
"""The most plain SETs that C executes at once. Their replies then reach ENOUGH_BYTES."""
ANSWER_BYTES_MAX = 56 << 10
"""The most bytes of replies in one `Replies` message. Anything longer is sent in parts."""
COLLECT_MAX = 1_000
"""The most expired keys that one run of the timer removes from each database."""
COLLECT_PAUSE_MS = 20
"""The minimum time between collections, so that keys that expire in quick succession do not cost a
log entry each.
"""
UPLOADS_BYTES_MAX = 256 << 20
UPLOAD_MS = 60_000
"""An upload that is idle this long is dropped when another one starts."""

INTERRUPTED = resp.error(b"the request arrived in part only, and was not carried out")
TOO_MANY_UPLOADS = resp.error(
    b"too many large requests are under way: try again (the limit is %d bytes in all)"
    % UPLOADS_BYTES_MAX
)


@message(id=302)
class Replies:
    """The replies to the first `done` commands."""

    done: int
    resp: bytes
    # The number that `More` uses to fetch the remaining bytes; 0 if there are none.
    rest: int = 0


@message(id=300)
class Execute(Command[Replies]):
    """Redis commands, each a list of words. They run with no other client's command in between."""

    commands: list[list[bytes]]
    database: int = 0


@message(id=304)
class Piece(Command[Replies]):
    """A piece of an `Execute` that is too large for one command of the log."""

    # The client's number for the request.
    upload: int
    # How many bytes came before.
    at: int
    # Bytes of the list of commands, as msgpack.
    data: bytes
    is_last: bool = False
    database: int = 0


@message(id=301)
class Read(Command[Replies]):
    """Redis commands that only read."""

    commands: list[list[bytes]]
    database: int = 0
    # When the gateway sent it, in nanoseconds since 1970.
    time_ns: int = 0


@message(id=305)
class More(Command[Replies]):
    """Asks for the next part of a reply."""

    rest: int
    time_ns: int = 0


@message(id=303)
class Collect:
    """The timer's message: keys have expired."""


@state
class OtherDatabases:
    """Databases 1 to 15. Each has its own field, so that snapshots can split its keys into
    chunks.
    """

    database_1: tables.Keyspace = Factory(tables.Keyspace)
    database_2: tables.Keyspace = Factory(tables.Keyspace)
    database_3: tables.Keyspace = Factory(tables.Keyspace)
    database_4: tables.Keyspace = Factory(tables.Keyspace)
    database_5: tables.Keyspace = Factory(tables.Keyspace)
    database_6: tables.Keyspace = Factory(tables.Keyspace)
    database_7: tables.Keyspace = Factory(tables.Keyspace)
    database_8: tables.Keyspace = Factory(tables.Keyspace)
    database_9: tables.Keyspace = Factory(tables.Keyspace)
    database_10: tables.Keyspace = Factory(tables.Keyspace)
    database_11: tables.Keyspace = Factory(tables.Keyspace)
    database_12: tables.Keyspace = Factory(tables.Keyspace)
    database_13: tables.Keyspace = Factory(tables.Keyspace)
    database_14: tables.Keyspace = Factory(tables.Keyspace)
    database_15: tables.Keyspace = Factory(tables.Keyspace)


@state
class Upload:
    """The pieces of a large request that have arrived so far."""

    pieces: list[bytes] = Factory(list[bytes])
    size: int = 0
    used_ms: int = 0


_decode_commands = msgspec.msgpack.Decoder(list[list[bytes]]).decode


@actor(id=4, key=int)
class Cache:
    """The databases."""

    keyspace: tables.Keyspace = Factory(tables.Keyspace)
    # When the timer that removes expired keys is due, and its id. `timer_ms` is 0 if there is none.
    timer_ms: int = 0
    timer: int = 0
    # The next collection comes after this time, which is usually that of the last one.
    collected_ms: int = 0
    others: OtherDatabases = Factory(OtherDatabases)
    # The highest database number that has been used.
    highest: int = 0
    watches: dict[int, Watch] = Factory(dict[int, Watch])
    # Script sources by SHA-1.
    scripts: dict[bytes, bytes] = Factory(dict[bytes, bytes])
    uploads: dict[int, Upload] = Factory(dict[int, Upload])

    @handler
    def execute(self, command: Execute, context: Context) -> Replies:
        """Execute the commands."""
        replies = self.run(command.commands, context.time_ns, context, command.database)
        if self.keyspace.queue or self.highest:
            self.set_timer(context)
        return replies

    @handler
    def take_piece(self, command: Piece, context: Context) -> Replies:
        """Store a piece of a request, or execute the commands if it is the last."""
        now_ms = context.time_ns // MS_NS
        upload = self.uploads.pop(command.upload, None)
        if not command.at:
            upload = Upload()
            for number in [
                n for n, pending in self.uploads.items() if now_ms - pending.used_ms > UPLOAD_MS
            ]:
                del self.uploads[number]
        if upload is None or upload.size != command.at:
            return Replies(1, INTERRUPTED)
        upload.pieces.append(command.data)
        upload.size += len(command.data)
        upload.used_ms = now_ms
        if not command.is_last:
            if (
                sum(pending.size for pending in self.uploads.values()) + upload.size
                > UPLOADS_BYTES_MAX
            ):
                return Replies(1, TOO_MANY_UPLOADS)
            self.uploads[command.upload] = upload
            return Replies(0, b"")
        try:
            commands = _decode_commands(b"".join(upload.pieces))
        except msgspec.MsgspecError:
            return Replies(1, INTERRUPTED)
        replies = self.run(commands, context.time_ns, context, command.database)
        self.set_timer(context)
        return replies

    @query
    def read(self, query: Read, context: Context) -> Replies:
        """Execute read-only commands."""
        # Prefer the gateway's clock. Asking the context for the time would make an idle cluster
        # write a log entry, to bring log time up to date.
        time_ns = query.time_ns or context.time_ns
        last_ns = context._state.time_ns  # pyright: ignore[reportPrivateUsage]
        if time_ns < last_ns:  # noqa: PLR1730 - max() would add a tenth to each GET
            time_ns = last_ns
        return self.run(query.commands, time_ns, context, query.database, reads=True)

    @query
    def more(self, query: More, context: Context) -> Replies:
        """Return the next part of a reply. `done` is 1 if the remainder is no longer kept."""
        last_ns = context._state.time_ns  # pyright: ignore[reportPrivateUsage]
        part = RESTS.more(query.rest, max(query.time_ns, last_ns) // MS_NS)
        return Replies(1, b"") if part is None else Replies(0, *part)

    @on_timer(frees=True)
    def collect(self, timer: Collect, context: Context) -> None:
        """Remove keys that have expired, and set the timer for the next."""
        self.timer_ms = 0
        self.collected_ms = context.time_ns // MS_NS
        for space in self.databases():
            space.collect(self.collected_ms, COLLECT_MAX)
        self.set_timer(context)

    def run(
        self,
        commands: list[list[bytes]],
        time_ns: int,
        context: Context | None = None,
        database: int = 0,
        *,
        reads: bool = False,
    ) -> Replies:
        """Execute as many of the commands as the reply size limit allows."""
        now_ms = time_ns // MS_NS
        if not 0 <= database < DATABASES:
            return Replies(len(commands), resp.BAD_INDEX * len(commands))
        space = self.database(database, reads=reads) if database else self.keyspace
        done = 0
        # C executes any leading plain SETs, unless a write has to be reported to a WATCH.
        if not reads and not space.watched:
            done = plain_sets(
                commands, space.values, space.deadlines, SETS_MAX, KEYS_MAX, VALUE_BYTES_MAX
            )
            if done == len(commands):
                return Replies(done, resp.OK * done, 0)
        exact = EXACT_READS if reads else EXACT
        execution: Execution | None = None
        replies: list[resp.Reply] = []
        # `within` counts the commands that are left of the current transaction, and `is_dropped`
        # says that they are skipped, since a watched key has changed.
        size = within = 0
        if done:
            replies += [resp.OK] * done
            size, commands = len(resp.OK) * done, commands[done:]
        is_dropped = False
        for arguments in commands:
            if size > ENOUGH_BYTES and not within:
                break
            done += 1
            if within:
                within -= 1
                if is_dropped:
                    continue
            function = exact.get((arguments[0], len(arguments))) if arguments else None
            if function is not None:
                reply = function(space, arguments, now_ms)
            elif not within and not reads and arguments and arguments[0] == b"EXEC":
                numbers = [parse_integer(word) or 0 for word in arguments[1:3]]
                within = max(0, *numbers[:1], 0)
                is_dropped = len(numbers) == 2 and not end_watch(self, numbers[1], now_ms)
                reply = resp.NIL_ARRAY if is_dropped else b"*%d\r\n" % within
            else:
                if execution is None:
                    execution = Execution(self, database, space, now_ms, reads, context, time_ns)
                reply = carry_out(execution, arguments)
                space = execution.space
            replies.append(reply)
            size += len(reply)
        if size <= ANSWER_BYTES_MAX:
            return Replies(done, b"".join(replies), 0)  # type: ignore[arg-type]
        # Number the remainder by the command's position in the log, so that every replica puts the
        # same number into its reply. A query passes 0, and gets a local number.
        index, ordinal = context.position if context else (0, 0)
        number = 0 if reads else (index << 20 | ordinal) % QUERIES
        return Replies(done, *RESTS.begin(replies, size, now_ms, number))

    def database(self, number: int, *, reads: bool = False) -> Keyspace:
        """Return the database with this number, which must be valid."""
        if not number:
            return self.keyspace
        if number > self.highest and not reads:
            self.highest = number
        return getattr(self.others, f"database_{number}")

    def databases(self) -> list[Keyspace]:
        """Return the databases up to the highest one used."""
        return [self.database(number) for number in range(self.highest + 1)]

    def collect_after(self, time_ms: int, context: Context | None) -> None:
        """Postpone freeing expired keys until after this time."""
        self.collected_ms = time_ms
        if self.timer_ms and context is not None:
            context.cancel_timer(self.timer)
            self.timer_ms = 0

    def set_timer(self, context: Context) -> None:
        """Set the one timer to the time at which the next key expires."""
        earliest = [space.next_deadline_ms() for space in self.databases()]
        deadlines = [deadline_ms for deadline_ms in earliest if deadline_ms is not None]
        if not deadlines:
            return
        due_ms = max(min(deadlines) + 1, self.collected_ms + COLLECT_PAUSE_MS)
        if self.timer_ms and self.timer_ms <= due_ms:
            return
        if due_ms * MS_NS >= 1 << 63:
            return  # Beyond the range of log time.
        if self.timer_ms:
            context.cancel_timer(self.timer)
        self.timer = context.set_timer(Collect(), at_ns=due_ms * MS_NS)
        self.timer_ms = due_ms


def run(space: Keyspace, commands: list[list[bytes]], now_ms: int, *, reads: bool) -> Replies:
    """Execute the commands on a database that belongs to no actor."""
    return Cache(cast(tables.Keyspace, space)).run(commands, now_ms * MS_NS, reads=reads)


app = App(actors=[Cache], name="cache")
