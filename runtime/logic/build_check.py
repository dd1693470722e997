"""Checks that this build of the app may replay entries of a build whose sources the log does not
have.

A *build* is one version of the app's code. Another build may reply differently, and the replies
that clients got must stay true. So the replica stops before a handler sees the first such entry,
unless the operator has passed --accept-build. The build of an entry is named by the preceding
TERM_START (build_names.py); the first entries after a snapshot have the snapshot's build. Logs from
before builds were recorded name none, and fit any build.

Entries that run no code of the app (term starts, skips, membership changes) fit any build too.
"""

from attrs import define, field

from ..errors import OperatorError
from ..protocol.build_names import Build


@define
class BuildCheck:
    """Follows the log while it is replayed."""

    own: Build
    """The build that this replica was started with."""
    build: Build
    """The build of the entry being replayed; unnamed if it is unknown."""
    accept: bool
    """Whether the operator has passed --accept-build."""
    warning: str = field(default="", init=False)
    """A description of what the operator has accepted."""

    def open_term(self, build: Build) -> None:
        """Note that the following entries were written under this build."""
        self.build = self.build.followed_by(build)

    @property
    def fits(self) -> bool:
        """Whether the entries being replayed were written under this replica's own build, or an
        unknown one."""
        return not self.build or self.build.is_same_as(self.own)

    def judge(self, index: int) -> str:
        """Accept or refuse an entry of another build. Returns a warning for the first one that is
        accepted, and raises OperatorError unless the operator has accepted such entries.
        """
        if not self.accept:
            raise OperatorError(
                f"Entry {index} and those after it are in no snapshot and were written under "
                f"build {self.build} of the app. This replica has build {self.own}, which might "
                "answer them differently. To be safe, start the old code and stop it cleanly, "
                "which takes a snapshot. To go ahead, start with --accept-build; add "
                "--old-sources DIRECTORY to list the differences first, as `leftfold diff` does."
            )
        if self.warning:
            return ""
        self.warning = (
            f"Entry {index} and those after it were written under build {self.build} and are replayed under build "
            f"{self.own}, as accepted: clients may have received different replies."
        )
        return self.warning
