"""The program `leftfold`: it runs cli.py so that Ctrl-C never shows a traceback.

Importing the command line takes a third of a second. A signal that came during the import, or while
the interpreter shuts down, would be shown as a traceback. What a command does about Ctrl-C while it
runs is up to the command.
"""

import gc
import os
import signal
import sys

EXIT_INTERRUPTED = 130


def main() -> None:
    """Run the command line and exit with its code."""
    # A shell starts a background job with Ctrl-C ignored: then it stays ignored.
    handled = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if handled:
        signal.signal(signal.SIGINT, _leave)
    code = EXIT_INTERRUPTED
    try:
        from .terminal.streams import prepare_streams

        prepare_streams()
        from ..runtime.start_time import shorten_start

        shorten_start()
        from . import cli

        cli.import_command(sys.argv[1:])
        # The collections at the exit then leave out leftfold's modules. An application's, which come
        # later, must be collected: that closes their files.
        gc.freeze()

        if handled:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        code = cli.call(sys.argv[1:])
    except KeyboardInterrupt:
        pass
    finally:
        if handled:
            signal.signal(signal.SIGINT, _leave)
    raise SystemExit(code)


def _leave(number: int, frame: object) -> None:
    del number, frame
    os._exit(EXIT_INTERRUPTED)


if __name__ == "__main__":
    main()
