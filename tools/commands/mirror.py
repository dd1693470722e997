"""`leftfold mirror`: keep PostgreSQL tables equal to the state (tools/mirror/).

Needs psycopg, the extra `postgresql`.
"""

import json as json_module
import sys
import time
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

from ...actors.protocol.plain_text import one_line
from ...runtime.errors import OperatorError
from ...runtime.missing_packages import how_to_install
from ...runtime.replica.identity import load_identity
from ..history.fold import restart_in, restart_in_environment_of
from ..mirror.follower import StartOver
from ..mirror.selection import Selection
from ..mirror.target import Target
from ..replicas.find_cluster import find_cluster
from ..replicas.temporary_directory import temporary_directory
from ..terminal.log_lines import INFO, WARNING, LogLines, time_text
from ..terminal.sigterm import sigterm_as_interrupt
from ..terminal.spellings import Directory
lazy from ..mirror.process import Mirror

PSYCOPG = "'psycopg[binary]'"
RESTART_PAUSE_S = 0.2


def mirror(
    classes: tuple[str, ...],
    /,
    *,
    to: str,
    omit: tuple[str, ...] = (),
    references: bool = False,
    schema: str = "leftfold",
    directory: Directory = None,
    replace: str = "",
    once: bool = False,
    json: bool = False,
    config: Path | None = None,
) -> None:
    """Keep PostgreSQL tables equal to the state of some actor classes, until Ctrl-C.

    It runs beside a replica, as the replica's user, and needs PostgreSQL 15 or later. Of several
    mirrors of the same tables, one writes and the others stand by. The options can also be settings
    under `[mirror]` in leftfold.toml.

    Parameters
    ----------
    classes
        The actor classes to mirror. Guards do not apply to the tables: whoever may read them sees
        every actor. Also name each class of objects in those actors that is to have a table.
    to
        postgresql://USER@HOST/DATABASE. $NAME is expanded from the environment. A password comes
        from there, from PGPASSWORD or from ~/.pgpass.
    omit
        Leave out a field, as CLASS.FIELD, or a field of a dict's records, as CLASS.DICT.FIELD. CLASS
        may be a class of stored objects. May be repeated.
    references
        Show an actor's fields with undeclared objects as references into the tables of those objects,
        and not as JSON. A command then costs only as much as it changes.
    schema
        The PostgreSQL schema of the tables.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    replace
        Overwrite the tables of another cluster, as after a restore. The refusal names the value.
    once
        Bring the tables up to date, and exit.
    json
        Print each line of output as a JSON object.
    config
        The settings file. Default: LEFTFOLD_CONFIG, or else leftfold.toml.
    """
    if find_spec("psycopg") is None:
        raise OperatorError(f"psycopg is not installed: {how_to_install(PSYCOPG)}.")
    target = Target.parse(to, schema)
    cluster = find_cluster(directory, config=config)
    replica = cluster.one_replica().directory
    identity = load_identity(replica)
    restart_in_environment_of(identity)
    cluster.announce(replica)
    lines = LogLines.to(sys.stdout)

    def report(level: str, text: str) -> None:
        now_s = time.time()
        with suppress(OSError):
            if json:
                fields = {"time": time_text(now_s), "level": level, "text": text}
                lines.write_plain(json_module.dumps(fields) + "\n")
            else:
                lines.write(one_line(text), WARNING if level == "warning" else INFO, now_s)

    try:
        # A restart runs no finalizers, so the block cleans up before it.
        with sigterm_as_interrupt(), temporary_directory("leftfold-mirror") as scratch:
            selection = Selection(classes, omit, has_references=references)
            process = Mirror(replica, scratch, target, selection, replace, report)
            if once:
                process.run_once()
            else:
                process.run()
    except StartOver as reason:
        report("warning", f"Starting over, because {reason}.")
        time.sleep(RESTART_PAUSE_S)
        restart_in(identity)
    except KeyboardInterrupt:
        if once:
            raise
