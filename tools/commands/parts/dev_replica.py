"""The replica of `leftfold dev`: `leftfold run`, with only the options that `dev` passes.

It starts at every save, and the time to parse a command line grows with the options that the command
declares. So tools/forked_command.py registers `dev_replica` in place of `run`. It needs no option for
the settings under `[run]`, which do not apply to a replica with --end-with.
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
    """Run a replica. If the log does not have the old sources, the saved code replays all of it."""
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
        listed=False,  # `dev` reports the replies that differ.
        lazy_rings=True,
        under_dev=True,
    )
