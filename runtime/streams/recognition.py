"""Decides whether a file or a stream continues a source that the cluster knows. No I/O.

The cluster remembers each *source* that an importer has read: its location, and a hash of what was
consumed. New content must resume the right source, or some messages would be applied twice or not
at all. The decision depends on whether the content has what was consumed, and on where the content
is:

| What the cluster has consumed from a source | At its location | Elsewhere |
|---------------------------------------------|-----------------|-----------|
| is there, unchanged                         | resume          | ambiguous |
| is not there                                | ambiguous       | new       |

The same content elsewhere may be a second download, or next month's unchanged payroll. Other
content at the same location may be an edited file, or a new one in its place. So the operator
settles the ambiguous cases, with --resume or --as-new. Two files that merely share some messages
are different sources.
"""

from enum import Enum, auto

from attrs import define, field, frozen

from ...actors.machine_state.streams import Origin, Source, next_digest
from ...actors.system_messages.system_requests import FoundSources
from ..errors import OperatorError


class Likeness(Enum):
    """How some content relates to a known source."""

    OTHER = auto()
    OVERLAPS = auto()
    """The content begins with what the source held at some time, but cannot continue it."""
    CONTINUES = auto()


@define
class Comparison:
    """Compares a file with known sources, by one pass over its messages.

    The cluster knows a running hash of a source's messages at two points: after all that it has
    consumed (`taken`), and after those that it had consumed when the source was first resumed
    (`early_taken`). So this keeps the same hash of the file, and compares it at those two counts.
    """

    candidates: dict[str, Source]
    likenesses: dict[str, Likeness] = field(init=False)
    digests: dict[str, int] = field(factory=dict[str, int], init=False)
    """For each source that the file continues, the hash of the file's messages up to the position
    that the source has reached."""
    _names_by_count: dict[int, list[str]] = field(factory=dict[int, list[str]], init=False)
    """The sources to compare once this many messages of the file have been read."""
    _count: int = field(default=0, init=False)
    _digest: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self.likenesses = dict.fromkeys(self.candidates, Likeness.OTHER)
        for name, source in self.candidates.items():
            early_taken = source.origin.early_taken if source.origin else 0
            # A source that has consumed nothing yet is known by its first message. An `early_taken`
            # of 0 means that there is no such point.
            for count in {max(1, source.taken), early_taken} - {0}:
                self._names_by_count.setdefault(count, []).append(name)

    @property
    def is_complete(self) -> bool:
        """Whether further messages would change nothing."""
        return not self._names_by_count

    def add(self, position: str, checksum: int) -> None:
        """Compare the next message of the file."""
        self._count += 1
        self._digest = next_digest(self._digest, checksum)
        for name in self._names_by_count.pop(self._count, ()):
            likeness = self._likeness(self.candidates[name], position, checksum)
            if likeness is not Likeness.OTHER:
                self.likenesses[name] = likeness
                self.digests[name] = self._digest if self.candidates[name].taken else 0

    def _likeness(self, source: Source, position: str, checksum: int) -> Likeness:
        """Compare the file, as read so far, with a source. The file continues the source if it has
        all the messages that the source has consumed (`taken`), and the last is at the same
        position. It only overlaps if that position differs, or if it matches just what the source
        had consumed when it was first resumed (`early_taken`)."""
        origin = source.origin
        # The source was begun without a record of its origin, so the cluster knows only its last
        # message.
        if not origin:
            is_same = (position, checksum) == (source.position, source.checksum)
            return Likeness.CONTINUES if is_same else Likeness.OTHER
        if not source.taken:
            return Likeness.CONTINUES if checksum == origin.first_checksum else Likeness.OTHER
        if (self._count, self._digest) == (source.taken, origin.digest):
            return Likeness.CONTINUES if position == source.position else Likeness.OVERLAPS
        is_early = (self._count, self._digest) == (origin.early_taken, origin.early_digest)
        return Likeness.OVERLAPS if is_early else Likeness.OTHER


@frozen
class Intent:
    """What the operator has said about a source."""

    resumes: bool = False
    is_new: bool = False

    def __attrs_post_init__(self) -> None:
        if self.resumes and self.is_new:
            raise OperatorError("Give either --resume or --as-new.")


def own_source(found: FoundSources, name: str) -> str:
    """Return the source that was last read at this location, or "" if there is none. A source
    without a recorded origin is recognized by its name alone."""
    source = found.candidates.get(name)
    return found.at_location or (name if source and not source.origin else "")


def choose(
    found: FoundSources,
    likenesses: dict[str, Likeness],
    own: str,
    origin: Origin,
    intent: Intent,
) -> str:
    """Return the name of the source to resume, or "" to begin a new one. `own` is the source that
    was last read at this location. Raises OperatorError if the operator has to decide.

    The first case that applies decides:

    1. The operator has passed --as-new: begin a new source, unless this very command has begun one.
    2. The content continues `own`: resume that.
    3. It continues other sources: with --resume, take the one that has consumed the most. Without
       that option, raise.
    4. `own` has changed, another source overlaps, or --resume finds nothing to resume: raise.
    5. Otherwise, begin a new source.
    """
    sources, (location,) = found.candidates, origin.locations
    continues_own = likenesses.get(own) is Likeness.CONTINUES
    if intent.is_new:
        # Repeating an interrupted command with --as-new resumes the source that it has begun.
        own_origin = sources[own].origin if continues_own else None
        return own if own_origin and own_origin.stamp == origin.stamp else ""
    if continues_own:
        return own
    continued = [name for name in likenesses if likenesses[name] is Likeness.CONTINUES]
    if continued:
        name = max(continued, key=lambda name: sources[name].taken)
        if intent.resumes:
            return name
        raise OperatorError(
            f"Nothing was applied: {location} repeats {_described(name, sources[name])}. If it is "
            "the same source, pass --resume to go on after that. To apply all of it, pass --as-new."
        )
    if own and sources[own].taken:
        raise OperatorError(
            f"Nothing was applied: {location} has changed, and no longer begins with "
            f"{_described(own, sources[own])}. To go on after that, undo the change. To apply all "
            "of it, also any part that it repeats, pass --as-new."
        )
    for name, likeness in likenesses.items():
        if likeness is Likeness.OVERLAPS:
            raise OperatorError(
                f"Nothing was applied: {location} repeats some of {_described(name, sources[name])}, "
                "but differs from it, so --resume cannot go on there. To apply all of it, pass --as-new."
            )
    if intent.resumes:
        raise OperatorError(
            f"Nothing was applied: {location} continues no source that the cluster knows. To "
            "apply all of it, leave out --resume."
        )
    return ""


def _described(name: str, source: Source) -> str:
    where = source.origin.locations[0] if source.origin else repr(name)
    return f"what was read from {where}, up to position {source.position or 0}"
