"""The replica of `leftfold dev`: `leftfold run`, with only the options that `dev` passes.

This replica restarts whenever a source file is saved, so it must start quickly, and parsing a
command line takes longer the more options the command declares. So tools/forked_command.py
registers `dev_replica` in place of `run`. The settings under `[run]` in leftfold.toml need no
options here: `dev` passes --end-with, and a replica with that option ignores them.
"""

from pathlib import Path

from ..run import run


def dev_replica(
    app: str,
    /,
    *,
    directory: Path,
    host: str,
    port: int,
    json: bool,
    end_with: int,
    skip: tuple[str, ...] = (),
    insecure_i_know: bool = False,
) -> int:
    """Run a replica. If the log lacks the sources of an earlier build, the current code replays all
    of the log."""
    return run(
        app,
        directory=directory,
        host=host,
        port=port,
        json=json,
        end_with=end_with,
        skip=skip,
        insecure_i_know=insecure_i_know,
        accept_build=True,
        listed=False,  # Do not list the replies that differ, since `dev` reports them.
        lazy_rings=True,
        under_dev=True,
    )
