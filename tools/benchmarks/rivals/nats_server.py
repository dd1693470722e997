"""A NATS server on this machine, whose JetStream syncs before it acknowledges."""

import os
import shutil
import sys
from pathlib import Path


def command(directory: Path, port: int) -> list[str] | None:
    """Write the server's config file, and return its command line, or None if it is not
    installed."""
    search_path = os.pathsep.join((str(Path(sys.executable).parent), os.environ.get("PATH", "")))
    program = shutil.which("nats-server", path=search_path)
    if program is None:
        return None
    config = directory / "nats.conf"
    config.write_text(
        f'listen: "127.0.0.1:{port}"\n'
        f'jetstream {{ store_dir: "{directory}", sync_interval: always }}\n'
    )
    return [program, "-c", str(config)]
