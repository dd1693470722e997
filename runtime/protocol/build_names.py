"""The names of an app's build: which code runs, as the log and other replicas write it.

A *build* is one version of the app's code. A TERM_START entry begins a leader's term, and names the
build that applies the entries after it.

Releases of leftfold compute the name of the same code in different ways, so a build has several
names. A replica writes all of them, and two builds are the same if they have a name in common.

The names are in this order: the current name, which operators see; any names that add a suffix to
it, to mark a property of the build; and the older names, ending with that of the first release.

The body of a TERM_START entry and the header of a snapshot hold the names, one on each line.
The first release (c87f290) knows only one name, of the form FIRST: a hash of the code, followed by
the versions of leftfold and Python. It compares the whole string. Here only the hash is compared,
since only the hash depends on the code.
"""

import re

from attrs import frozen

from ...actors.protocol.build_record import name_with_data

FIRST = re.compile(r"([0-9a-f]{16}) leftfold-\S+ python-(\d+)\.(\d+)")
"""A name as the first release wrote it. The groups are the hash, and Python's major and minor
version."""
ENTROPY = " with entropy"
SCREENING = " with screening"


@frozen
class Build:
    """A build of an app. Without names, it is not known which code it was."""

    names: tuple[str, ...] = ()
    """Operators see the first name. The first release expects the last one."""

    @classmethod
    def read(cls, text: str | bytes | memoryview) -> Build:
        """Parse the names from a string or from the body of an entry, where a zero byte ends them
        (actors/protocol/build_record.py). Accepts any bytes."""
        if not isinstance(text, str):
            text = bytes(text).decode(errors="replace")
        return cls(tuple(name for name in text.partition("\0")[0].split("\n") if name))

    @property
    def text(self) -> str:
        """The names as `read` parses them, one on each line."""
        return "\n".join(self.names)

    def first_text(self) -> str:
        """Return the name that leftfold's first release gives this build."""
        return self.names[-1] if self.names else ""

    def __str__(self) -> str:
        return self.names[0] if self.names else "unknown"

    def __bool__(self) -> bool:
        return bool(self.names)

    @property
    def is_first(self) -> bool:
        """Whether all of the build's names have the form that leftfold's first release used."""
        return bool(self.names) and all(map(FIRST.fullmatch, self.names))

    @property
    def python(self) -> str | None:
        """The version of the Python that named it, such as "3.11", if a name includes that."""
        match = FIRST.fullmatch(self.first_text())
        return match and f"{match[2]}.{match[3]}"

    def with_entropy(self) -> Build:
        """Return this build with one more name, which tells leaders that it uses
        `context.secure_rng`."""
        return self._with_suffix(ENTROPY)

    @property
    def needs_entropy(self) -> bool:
        """Whether the build uses `context.secure_rng`, as marked by `with_entropy`."""
        return any(name.endswith(ENTROPY) for name in self.names)

    def with_screening(self) -> Build:
        """Return this build with one more name, which tells leaders that logic may object to it
        (actors/releases/predicting/screening.py)."""
        return self._with_suffix(SCREENING)

    @property
    def needs_screening(self) -> bool:
        """Whether logic may object to the build, as marked by `with_screening`."""
        return any(name.endswith(SCREENING) for name in self.names)

    def with_data(self, files_hash: str) -> Build:
        """Return this build with one more name, which also covers its data files. It stays the same
        build, and keeps its first and its last name."""
        return self._with_suffix(f"+{files_hash}") if files_hash else self

    def _with_suffix(self, suffix: str) -> Build:
        """Return this build with one more name: its first name plus the suffix. The first and the
        last name stay in their places, so a single name is repeated."""
        first, *rest = self.names
        return Build((first, first + suffix, *(rest or [first])))

    @property
    def data(self) -> str:
        """The name that covers its data files; empty if it has none."""
        return name_with_data(self.names)

    def can_run(self, logged: Build) -> bool:
        """Return whether this is the build that a log has named. If the log also names data files,
        this build must have the same ones."""
        return self.strictly_matches(logged) and logged.data in ("", self.data)

    def is_same_as(self, other: Build) -> bool:
        """Return whether the two have a name in common."""
        return not self._hashes().isdisjoint(other._hashes())

    def strictly_matches(self, other: Build) -> bool:
        """Return whether two builds are the same, by a stricter test than `is_same_as`.

        A name of the form FIRST counts only if one of the builds has no other name. That form
        misses modules that are imported by computed names, such as Django's settings.
        """
        if self.is_first or other.is_first:
            return self.is_same_as(other)
        return any(name in other.names for name in self.names if not FIRST.fullmatch(name))

    def followed_by(self, named: Build) -> Build:
        """Return the active build after a TERM_START entry that names `named`.

        `self` is the build that was active before it. A leader may name one build in two entries,
        for replicas that read only one name. If both are the same build, the result therefore has
        the names of both.
        """
        if not self.is_same_as(named):
            return named
        # Only `named` supplies the last name, which is the one that the first release reads.
        names = (*self.names[:-1], *named.names)
        return Build(tuple(dict.fromkeys(names)))

    def _hashes(self) -> set[str]:
        """Return the names, with each that has the form FIRST reduced to its hash."""
        return {match[1] if (match := FIRST.fullmatch(name)) else name for name in self.names}
