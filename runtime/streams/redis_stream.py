"""A Redis 7 stream, as a sink for an exporter and as a source for an importer. The message is the
field `data` of an entry.

As a sink: the id of an entry is the event's position, INDEX-(ORDINAL * 2**32 + NUMBER). A script
writes a batch, if the stream's last id is the expected one.

As a source: the position of a message is its id. Ids are not consecutive, so a missing message
cannot be seen from them. Losses are found by counting instead: Redis says how many entries a stream
has ever had, and the highest id that XDEL has removed.

A message's *ordinal* is its number among all entries that the stream has ever had. For example, a
stream that has had 100 entries and now holds 30 has lost its first 70 to trimming. If the last
message that was read has the ordinal 60, ten messages are lost.
"""

from bisect import bisect
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, ClassVar

from redis import exceptions
from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from ...actors.machine_state.streams import SinkEnd
from ..errors import OperatorError
from ..protocol.client_frames import BEFORE_ALL, Position
from .address import parse_url
from .records import Record
from .stream import (
    BATCH_MAX,
    TIMEOUT_S,
    Message,
    OtherContent,
    SinkMoved,
    TooShort,
    foreign_end,
    numbers_of,
)

APPEND = """
local last = '0-0'
if redis.call('EXISTS', KEYS[1]) == 1 then
    local info = redis.call('XINFO', 'STREAM', KEYS[1])
    for at = 1, #info, 2 do
        if info[at] == 'last-generated-id' then last = info[at + 1] end
    end
end
if last ~= ARGV[1] then return 0 end
for at = 2, #ARGV, 3 do
    redis.call('XADD', KEYS[1], ARGV[at], 'time_ns', ARGV[at + 1], 'data', ARGV[at + 2])
end
return 1
"""
"""The Lua script that writes a batch. Its arguments are the expected last id, and then the id, the
time and the data of each entry. It returns 0, and writes nothing, if the last id is another."""


def _id_of(position: Position) -> str:
    index, ordinal, number = position
    return f"{index}-{ordinal << 32 | number}"


class RedisStream:
    """A Redis stream, which is both a `Sink` and a `Source`. stream.py describes the methods."""

    errors: ClassVar[tuple[type[Exception], ...]] = (exceptions.RedisError,)

    def __init__(self, address: str, name: str) -> None:
        self._key, self.name = name, f"redis {name}"
        url = parse_url(address)
        self.location = f"{self.name} at {url.location}"
        # `_after` and `_ordinal` are the id and the ordinal of the last message that was read.
        self._after, self._ordinal, self.lost_end = "", 0, ""
        try:
            self._redis: Any = Redis.from_url(  # pyright: ignore[reportUnknownMemberType]
                url.encoded, protocol=2, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0)
            )
        except ValueError:  # The error's text may quote the password.
            raise OperatorError("Write the URL as redis://USER:PASSWORD@HOST:PORT/0.") from None

    async def open(self, *, writing: bool) -> None:
        try:
            kind = (await self._redis.type(self._key)).decode()
        except (exceptions.AuthenticationError, exceptions.NoPermissionError) as error:
            raise OperatorError(f"{self.location} refuses: {error}") from None
        except exceptions.MovedError:
            raise OperatorError(
                f"{self.location} is on another node of a Redis Cluster: name that one."
            ) from None
        except TypeError:
            raise OperatorError(f"The URL of {self.location} has an unknown parameter.") from None
        if kind not in ("none", "stream"):
            raise OperatorError(f"{self.location} is a {kind}: name another --stream.")
        if kind == "none" and not writing:
            raise ConnectionError("there is no such stream")

    async def close(self) -> None:
        await self._redis.aclose()

    async def _last_id(self) -> str:
        if not await self._redis.exists(self._key):
            return "0-0"
        return (await self._redis.xinfo_stream(self._key))["last-generated-id"].decode()

    # Sink

    async def end(self) -> SinkEnd | None:
        id = await self._last_id()
        index, ordinal_and_number = numbers_of(id)
        if not index:
            return None
        entries = await self._redis.xrange(self._key, id, id)
        try:
            time_ns = int(entries[0][1][b"time_ns"]) if entries else 0
        except KeyError, ValueError:
            raise foreign_end(self) from None
        return SinkEnd((index, *divmod(ordinal_and_number, 1 << 32)), time_ns)

    async def append(self, records: Sequence[Record], after: SinkEnd | None) -> SinkEnd:
        arguments: list[object] = [_id_of(after.position if after else BEFORE_ALL)]
        for record in records:
            arguments += (_id_of(record.position), record.time_ns, record.payload)
        try:
            is_written = await self._redis.eval(APPEND, 1, self._key, *arguments)
        except exceptions.NoPermissionError as error:
            raise OperatorError(f"{self.location} refuses: {error}") from None
        if not is_written:
            raise SinkMoved
        return records[-1].as_end()

    # Source

    async def check_retention(self, *, accept_gap: bool) -> str:
        with suppress(exceptions.ResponseError):  # Hosted services hide their settings.
            memory = await self._redis.info("memory")
            if memory.get("maxmemory") and str(memory.get("maxmemory_policy")).startswith(
                "allkeys"
            ):
                return f"{self.location} may be evicted as a whole: set maxmemory-policy to noeviction."
            if await self._redis.ttl(self._key) >= 0:
                return (
                    f"{self.location} has an expiry, which will also delete the messages that are "
                    "not imported by then."
                )
        return ""

    async def seek(self, position: str, ordinal: int) -> bytes | None:
        last = await self._last_id()
        self._after, self._ordinal = position, ordinal
        if not position:
            return None
        if numbers_of(last) < numbers_of(position):
            raise TooShort(last, position)
        entries = await self._redis.xrange(self._key, position, position)
        if entries:
            _, fields = entries[0]
            return fields.get(b"data", b"")
        # The entry is missing. Trimming would have removed the earlier entries too, and Redis would
        # have noted an XDEL. If neither has happened, this is another stream.
        deleted = (await self._redis.xinfo_stream(self._key)).get("max-deleted-entry-id")
        has_earlier = await self._redis.xrange(self._key, "-", position, 1)
        if has_earlier and deleted and numbers_of(deleted.decode()) < numbers_of(position):
            raise OtherContent
        return None

    async def wait(self, seconds: float) -> None:
        # If the user may not run XREAD, the importer polls instead. Any other error occurs again in
        # `read`, which reports it.
        with suppress(exceptions.ResponseError):
            await self._redis.xread({self._key: self._after or "0-0"}, 1, round(seconds * 1e3))

    async def read(self, *, to_end: bool) -> list[Message]:
        """Read the next batch, and mark each message that follows lost ones. Messages are lost in
        three ways: the stream's start is trimmed, XDEL removes an entry, or the stream has had
        newer entries and none is left (`lost_end`). Losses before an import's first message do not
        count."""
        after = self._after or "0-0"
        # One transaction fetches the stream's counts, one entry at or before the position
        # (`earlier`, empty if there is none), and the next batch.
        pipeline = self._redis.pipeline(transaction=True).xinfo_stream(self._key)
        pipeline.xrange(self._key, "-", after, 1).xrange(self._key, f"({after}", "+", BATCH_MAX)
        info, earlier, entries = await pipeline.execute()
        last_id = info["last-generated-id"].decode()
        last_deleted_id = info.get("max-deleted-entry-id", b"0-0").decode()
        # Redis 6 does not count the added entries. The default makes any trimming beyond the
        # position count as a loss there.
        added_count = info.get("entries-added", self._ordinal + info["length"] + 1)
        ids: list[str] = [id.decode() for id, _ in entries]
        # `gaps` has the indexes in `ids` before which messages are missing. `ordinal` becomes that
        # of the message just before the batch.
        gaps: set[int] = set()
        if earlier:
            ordinal = self._ordinal
        else:
            # The stream has been trimmed up to the position, so all that it lacks came before its
            # first entry. If that is more than was read, unread messages were trimmed too.
            trimmed_count = added_count - info["length"]
            if self._after and trimmed_count > self._ordinal:
                gaps.add(0)
            ordinal = trimmed_count
        # A deletion matters if it lies after the last message that was read, or in a new import,
        # after the first message that there is.
        import_start = ids[0] if ids else last_id
        if numbers_of(last_deleted_id) > numbers_of(self._after or import_start):
            # Redis names only the last of several deleted entries, so the gap is placed there,
            # although an earlier one may have been passed.
            gaps.add(bisect(ids, numbers_of(last_deleted_id), key=numbers_of))
        has_lost_end = self._after and not ids and last_id != after
        self.lost_end = last_id if has_lost_end else ""
        if ids:
            # If the batch reaches the stream's end, counting back from there corrects the ordinal
            # for any deleted entries.
            if ids[-1] == last_id:
                ordinal = added_count - len(ids)
            self._after, self._ordinal = ids[-1], ordinal + len(ids)
        return [
            Message(id, fields.get(b"data", b""), at in gaps, ordinal + at + 1)
            for at, (id, (_, fields)) in enumerate(zip(ids, entries, strict=True))
        ]
