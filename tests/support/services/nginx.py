"""A real nginx in one process, with all of its files in a test's directory."""

import contextlib
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S, wait_until

BUFFERS = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"


def localized(text: str, replacements: dict[str, object]) -> str:
    """A generated file with a test's addresses and paths, each of which it must have."""
    assert [old for old in replacements if old not in text] == []
    pattern = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
    return re.sub(pattern, lambda found: str(replacements[found[0]]), text)


@contextlib.contextmanager
def nginx(directory: Path, server_block: str) -> Iterator[None]:
    program = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
    if not program:
        pytest.skip("needs nginx")
    config, pid = directory / "nginx.conf", directory / "nginx.pid"
    buffers = "".join(f"{name}_temp_path {directory}/{name};" for name in BUFFERS)
    config.write_text(
        f"""daemon off; master_process off; pid {pid}; events {{}}
        http {{
          types {{ text/html html; text/javascript js; text/css css; }}
          access_log off; {buffers}
          {server_block}
        }}"""
    )
    process = subprocess.Popen([program, "-e", "stderr", "-p", directory, "-c", config])

    def listens() -> bool:
        assert process.poll() is None, "nginx has exited"
        return pid.exists()

    try:
        wait_until(listens, "nginx")
        yield
    finally:
        process.kill()
        process.wait(DEADLINE_S)
        pid.unlink(missing_ok=True)
