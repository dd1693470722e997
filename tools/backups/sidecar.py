"""`leftfold backup --every` as a sidecar of `leftfold run`.

A *sidecar* is a child process that runs another `leftfold` command (tools/replicas/sidecar.py).
This one is restarted if it exits, and whatever happens to it, the replica keeps running.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ..replicas.lasting_path import lasting_path
from ..replicas.sidecar import OnEvent, Sidecar
from ..terminal.periods import parse_period
from .encryption import parse_recipients
from .series import Retention, describe_backup
from .stores import S3, require_store

RESTART_S = 60.0


def backup_arguments(
    directory: Path,
    location: str,
    every: str,
    keep: str,
    max_age: str | None = None,
    encrypt_to: Sequence[str] = (),
) -> list[str]:
    """The arguments of `leftfold backup`. Raises OperatorError if it would refuse them."""
    require_store(location)
    parse_period(every)
    Retention.parse(keep, max_age)
    parse_recipients(encrypt_to)
    if not location.startswith(S3):
        location = str(lasting_path(Path(location)))
    options = [f"--encrypt-to={key}" for key in encrypt_to]
    options += [] if max_age is None else ["--max-age", max_age]
    return ["--every", every, "--keep", keep, *options, "--", str(directory), location]


def backup_sidecar(arguments: list[str], report: OnEvent) -> Sidecar:
    """Return the backup process, not yet started. `report` gets its events, translated into a
    replica's notices and warnings.
    """

    def translate(event: str, fields: dict[str, Any]) -> None:
        if event == "backup":
            report("notice", {"sentence": describe_backup(fields)})
        elif event == "output":
            report("warning", {"sentence": fields["line"]})
        elif event == "exited":
            message = f"The backup process {fields['reason']}; restarting in {RESTART_S:.0f} s."
            report("warning", {"sentence": message})

    # Verifying a backup needs a second copy of the state, which must not get the replica killed.
    return Sidecar(["backup", *arguments], translate, restart_s=RESTART_S, expendable=True)
