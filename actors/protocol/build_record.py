"""The build record, which says which *build* (one version of the app's code and settings) is active
from a log entry on.

The body of a TERM_START or an UPGRADE entry is a build record if it contains a zero byte:

    the names of the build, UTF-8, one on each line │ u8 0 │ u16 rules │ the build's sources

`rules` is the cluster version (rules.py) that takes effect at that entry. The machine stores the
record, and the process that runs the machine turns the sources into an App
(runtime/builds/build_loader.py). An entry without a zero byte changes nothing: the first release
logged only the names. But an UPGRADE entry without a body rolls back to the previous build.

The three highest bits of `rules` are flags, which later cluster versions have added. `read` strips
the flags from the record. The functions after `BuildRecord` read and set an operator's flags in the
encoded body, and handle the other two kinds of body: a rollback and a refusal.

From cluster version 8 on, an operator may let an UPGRADE entry drop stored values. Then the highest
bit of `rules` is set, or a rollback has the body DROPPING_ROLLBACK. From version 9 on, either body
of a rollback may go on with the classes whose actors it drops, each after DROPPING_ACTORS.

From version 11 on, a leader also proposes a random id for the log's history. Then the second
highest bit of `rules` is set, and the id precedes the sources. The state keeps the first id that a
log proposes. From version 13 on, the id is followed by entropy for `context.uuid()`. In a later
entry of its own, the entropy would come too late for the build's migrations, which may draw UUIDs.

From version 18 on, the third highest bit of `rules` asks to treat the switch as a rollback, so that the
inverses of migrations run.

Once all voters know version 9, a leader that fails to prepare the state for a new build refuses
that build, in an UPGRADE entry with this body:

    REFUSING │ the reason, on one line │ newline │ the names of the build
"""

import re
import zlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from struct import Struct

import msgspec
from attrs import evolve, field, frozen

from .rules import Rules

END_OF_NAMES = b"\0"
DROPPING_ROLLBACK = b"back, dropping values"
DROPPING_ACTORS = b"\ndropping the actors of "
REFUSING = b"refusing, because "
HISTORY_ID_BYTES = 8
ENTROPY_BYTES = 32
_RULES = Struct("<H")
_MAY_DROP = 1 << 15
_HAS_HISTORY_ID = 1 << 14
_UNDOES_MIGRATIONS = 1 << 13
_REQUESTS = _MAY_DROP | _UNDOES_MIGRATIONS
"""The flags in `rules` with which an operator asks for something."""
_PYTHON_IN_NAME = re.compile(rb"^[0-9a-f]{16} leftfold-\S+ python-3\.(\d{1,3})$", re.MULTILINE)


@frozen
class HistoryId:
    """A random id that tells this log from the log of another cluster with the same cluster id."""

    value: str
    """The id, in hex."""
    since: int
    """The index of the entry that has proposed the id."""


@frozen
class BuildRecord:
    """A build, as stored in the log and in snapshots."""

    names: str
    """All names of the build, one on each line; see runtime/protocol/build_names.py."""
    rules: int
    """The cluster version."""
    sources: bytes = b""
    """The application's sources, packed; empty if they cannot be stored."""
    history_id: bytes = field(default=b"", eq=False, repr=False, kw_only=True)
    """The id of the log's history. It appears only in an entry, and is no part of the build."""
    entropy: bytes = field(default=b"", eq=False, repr=False, kw_only=True)
    """Random bytes, which appear only in an entry that has a history id."""

    @classmethod
    def read(cls, body: bytes) -> BuildRecord | None:
        """Return the record in the body of an entry, or None if there is none."""
        return cls._read(bytes(body))

    @classmethod
    # The state is converted for a new build in many small slices. Each reads two records, which may
    # have megabytes.
    @lru_cache(4)
    def _read(cls, body: bytes) -> BuildRecord | None:
        names, separator, rest = body.partition(END_OF_NAMES)
        if not separator or len(rest) < _RULES.size:
            return None
        (rules_with_flags,) = _RULES.unpack_from(rest)
        rules = rules_with_flags & ~(_REQUESTS | _HAS_HISTORY_ID)
        entropy_at = _RULES.size + HISTORY_ID_BYTES
        sources_at = entropy_at + entropy_bytes_under(rules)
        # Without a history id, the sources follow `rules` directly. Both slices for the id and the
        # entropy are then empty.
        if not rules_with_flags & _HAS_HISTORY_ID or len(rest) < sources_at:
            entropy_at = sources_at = _RULES.size
        return cls(
            names.decode(errors="replace"),
            rules,
            rest[sources_at:],
            history_id=rest[_RULES.size : entropy_at],
            entropy=rest[entropy_at:sources_at],
        )

    def encode(self) -> bytes:
        """Encode the record as `read` expects it."""
        random_bytes = self.history_id + self.entropy
        version = self.rules & ~_REQUESTS
        assert len(random_bytes) in (0, HISTORY_ID_BYTES + entropy_bytes_under(version))
        rules = _RULES.pack(self.rules | (_HAS_HISTORY_ID if random_bytes else 0))
        return self.names.encode() + END_OF_NAMES + rules + random_bytes + self.sources

    @property
    def name(self) -> str:
        """The first name, which identifies the build."""
        return self.names.partition("\n")[0]

    def is_called(self, name: str) -> bool:
        """Return whether `name` is one of the build's names. A later leftfold may put another name
        first."""
        return bool(name) and (name in self.names.split("\n") or name == self.data_name)

    def differs_only_in_data(self, other: BuildRecord) -> bool:
        """Return whether two builds have the same code and different data files.

        Builds of different cluster versions never count, since another version of leftfold may find
        other data files beside the same code.
        """
        if not Rules(self.rules).data_releases_undone or self.rules != other.rules:
            return False
        return self.name == other.name and self.data_name != other.data_name

    def name_beside(self, other: BuildRecord | None) -> str:
        """Return the name that tells this build from the other one."""
        return self.data_name if other and self.differs_only_in_data(other) else self.name

    @property
    def data_name(self) -> str:
        """The name that identifies both the build's code and its data files, or says that it has
        none."""
        return name_with_data(self.names.split("\n")) or f"{self.name} without data files"


def name_with_data(names: Sequence[str]) -> str:
    """Return the name that also identifies a build's data files, or "" if it has none. That name is
    the first name, followed by "+" and more."""
    return next((name for name in names if name.startswith(f"{names[0]}+")), "")


def entropy_bytes_under(rules: int) -> int:
    """Return how many bytes of entropy follow the history id in an entry of this cluster
    version."""
    return ENTROPY_BYTES if Rules(rules).uuids_secret else 0


def is_rollback(body: bytes) -> bool:
    """Return whether an UPGRADE entry with this body activates the previous build."""
    return body.partition(DROPPING_ACTORS)[0] in (b"", DROPPING_ROLLBACK)


def dropping_actors(rollback: bytes, classes: Iterable[str]) -> bytes:
    """Extend the body of a rollback so that it also drops the actors of these classes."""
    return DROPPING_ACTORS.join([rollback, *(name.encode() for name in classes)])


def dropped_classes(rollback: bytes) -> tuple[str, ...]:
    """Return the classes whose actors a rollback with this body drops."""
    return tuple(name.decode() for name in rollback.split(DROPPING_ACTORS)[1:])


def may_drop_values(body: bytes) -> bool:
    """Return whether an operator has let this UPGRADE entry drop stored values."""
    return (
        bool(_requests_in(body) & _MAY_DROP)
        or body.partition(DROPPING_ACTORS)[0] == DROPPING_ROLLBACK
    )


def dropping_values(body: bytes) -> bytes:
    """Return the body of an UPGRADE entry that does the same as this one, but may drop stored
    values."""
    record = BuildRecord.read(body)
    if record is None:
        return DROPPING_ROLLBACK
    return evolve(record, rules=record.rules | _requests_in(body) | _MAY_DROP).encode()


def undoes_migrations(body: bytes) -> bool:
    """Tell whether an operator has asked to treat the build in this UPGRADE entry as a rollback."""
    return bool(_requests_in(body) & _UNDOES_MIGRATIONS)


def undoing_migrations(body: bytes) -> bytes:
    """Mark the body of an UPGRADE entry that has a record, so that the switch counts as a rollback.
    Under an older cluster version the body stays as it is: migrations have no inverses there, and
    replicas would misread the flag."""
    record = BuildRecord.read(body)
    assert record is not None
    if not Rules(record.rules).conversions_inverted:
        return body
    return evolve(record, rules=record.rules | _requests_in(body) | _UNDOES_MIGRATIONS).encode()


def _requests_in(body: bytes) -> int:
    """Return the bits of `rules` that an operator has set."""
    rest = body.partition(END_OF_NAMES)[2]
    return _RULES.unpack_from(rest)[0] & _REQUESTS if len(rest) >= _RULES.size else 0


def refusing(names: str, reason: str) -> bytes:
    """Make the body of an UPGRADE entry that records the refusal of the build with these names."""
    line = re.sub("[\0\n]", " ", reason)
    return REFUSING + f"{line}\n{names}".encode(errors="backslashreplace")


def refusal_in(body: bytes) -> tuple[str, str] | None:
    """Return the names and the reason in the body of a refusal, or None for any other body."""
    if not body.startswith(REFUSING) or END_OF_NAMES in body:
        return None
    reason, _, names = body.removeprefix(REFUSING).decode(errors="replace").partition("\n")
    return names, reason


@frozen
class Environment:
    """The libraries, recursion limit and time zones with which a build first ran, as far as the
    machine needs them. They are stored after the sources (`Extras` in
    runtime/builds/source_archive.py). Older releases recorded less."""

    libraries: dict[str, str] = field(factory=dict[str, str])
    """The versions of Python and of what the build imports."""
    recursion_limit: int = 0
    zones: dict[str, bytes] = field(factory=dict[str, bytes])
    """The rules of the time zones (clock/zones.py), if the build may have schedules."""
    zone_files: bytes = b""
    """The whole files of the time zones (zone_files.py), if the build may use `ZoneInfo`."""


@lru_cache(4)
def environment_of(body: bytes) -> Environment:
    """Return the environment in this record, or an empty one if it has none."""
    record = BuildRecord.read(body)
    decompressor = zlib.decompressobj()
    with suppress(zlib.error):
        # The sources are two zlib streams: the modules, and then the environment. Skip the first.
        decompressor.decompress(record.sources if record else b"")
        return msgspec.msgpack.decode(zlib.decompress(decompressor.unused_data), type=Environment)
    return Environment()


def python_of(body: bytes) -> int | None:
    """Return the minor version of the Python that wrote this body, or None if the body does not
    say. The body is a record, or only the names of a build.

    Most builds have a name that ends with the version. Others list Python among their libraries.
    """
    if named := _PYTHON_IN_NAME.search(body.partition(END_OF_NAMES)[0]):
        return int(named[1])
    minor = environment_of(body).libraries.get("Python", "").partition(".")[2]
    return int(minor) if minor else None
