"""The `leftfold` program: runs cli.py so that Ctrl-C never shows a traceback.

Importing the command line takes a third of a second. A signal during the import, or while
the interpreter shuts down, would otherwise print a traceback. Each command handles Ctrl-C itself
while it runs.
"""

import gc
import os
import signal
import sys

EXIT_INTERRUPTED = 130


def main() -> None:
    """Run the command line and exit with its code."""
    # A shell starts a background job with SIGINT ignored, and it must stay ignored.
    handles_sigint = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if handles_sigint:
        signal.signal(signal.SIGINT, _exit_immediately)
    code = EXIT_INTERRUPTED
    try:
        if sys.argv[1:2] == ["run"] and sys.platform == "linux":
            from .replicas.shared_interpreter import share_interpreter

            share_interpreter()
        from .terminal.streams import prepare_streams

        prepare_streams()
        from ..runtime.start_time import shorten_start

        shorten_start()
        gc.disable()  # These imports leave no garbage.
        from . import cli

        cli.import_command(sys.argv[1:])
        # Garbage collection at exit then skips leftfold's modules. The app's are imported later,
        # and must be collected so that their files are closed.
        gc.freeze()
        gc.enable()

        if handles_sigint:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        code = cli.call(sys.argv[1:])
    except KeyboardInterrupt:
        pass
    finally:
        if handles_sigint:
            signal.signal(signal.SIGINT, _exit_immediately)
    raise SystemExit(code)


def _exit_immediately(number: int, frame: object) -> None:
    del number, frame
    os._exit(EXIT_INTERRUPTED)


if __name__ == "__main__":
    main()
