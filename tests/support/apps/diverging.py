"""An app that breaks the rules: its handler reads files, so that a test can make one replica differ
from the others."""

from pathlib import Path

from leftfold.actors import App, Command, Context, actor, handler, message, unchecked


def replica_directory() -> Path:
    """The directory of the replica that runs this process, which its title ends with."""
    with unchecked():
        title = Path("/proc/self/cmdline").read_bytes().rstrip(b"\0").decode()
        return Path(title.rpartition(" ")[2])


@message(id=950)
class Seen:
    """The number of steps."""

    value: int


@message(id=951)
class Step(Command[Seen]):
    """Count one step, plus one for each occurrence of this key in the file `stray` in the replica's
    directory."""


@actor(id=95, key=str)
class Walker:
    """Counts steps."""

    value: int = 0

    @handler
    def step(self, command: Step, context: Context) -> Seen:
        with unchecked():
            directory = replica_directory()
            stray = directory / "stray"
            self.value += 1 + (stray.read_text().count(context.key) if stray.exists() else 0)
        return Seen(value=self.value)


app = App(actors=[Walker], name="diverging")
