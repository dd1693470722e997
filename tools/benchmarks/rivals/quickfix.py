"""Builds and runs quickfix_acceptor.cpp. It needs g++ and Debian's libquickfix-dev."""

import contextlib
import shutil
import subprocess
import time
from collections.abc import Generator
from pathlib import Path

from ....runtime.errors import OperatorError
from ...replicas.local_cluster import free_ports

SETTINGS = """\
[DEFAULT]
ConnectionType=acceptor
SocketAcceptPort={port}
SocketNodelay=Y
FileStorePath={folder}
StartTime={opening}
EndTime={opening}
UseDataDictionary=N

[SESSION]
BeginString=FIX.4.4
SenderCompID={venue}
TargetCompID={member}
"""


def build(directory: Path) -> Path | None:
    """Compile the acceptor and return its path, or None if QuickFIX or g++ is not installed."""
    if not (shutil.which("g++") and Path("/usr/include/quickfix").is_dir()):
        return None
    program, source = directory / "quickfix", Path(__file__).with_name("quickfix_acceptor.cpp")
    # QuickFIX's headers have exception specifications, which later standards reject.
    flags = ("-O2", "-std=c++14", "-Wno-deprecated")
    subprocess.run(["g++", *flags, source, "-o", program, "-lquickfix", "-pthread"], check=True)
    return program


@contextlib.contextmanager
def acceptor(
    program: Path, folder: Path, venue: str, member: str, *, syncs: bool
) -> Generator[int]:
    """Run the acceptor with a new store in this folder, and yield its port."""
    folder.mkdir()
    (port,) = free_ports("127.0.0.1", 1)
    # The session's day must not end during the benchmark.
    opening = f"{(time.gmtime().tm_hour + 12) % 24:02}:00:00"
    settings = folder / "settings"
    settings.write_text(
        SETTINGS.format(port=port, folder=folder, opening=opening, venue=venue, member=member)
    )
    synced = [folder / f"FIX.4.4-{venue}-{member}.body"] if syncs else []
    pipes = subprocess.PIPE
    with subprocess.Popen([program, settings, *synced], stdin=pipes, stdout=pipes) as process:
        try:
            assert process.stdout is not None
            if not process.stdout.readline():
                raise OperatorError("The QuickFIX acceptor exited before it was ready.")
            yield port
        finally:
            process.kill()
