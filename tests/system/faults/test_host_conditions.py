"""A replica on an unusual host: a huge limit on open files, another C library, a read-only disk,
and output that nobody reads."""

import json
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from faults.disks import mounted
from paths import APPS, ROOT
from processes.replica import DEADLINE_S, wait_until

from leftfold.tools.cli import call

RUN = (sys.executable, "-m", "leftfold.tools.cli", "run", "counting:app", "--port", "0", "--dir")
LIMITS = "import os, resource as r; print(os.sysconf('SC_OPEN_MAX'), *r.getrlimit(r.RLIMIT_NOFILE))"


@pytest.mark.long
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the preloaded library is for glibc")
def test_a_replica_works_with_a_billion_open_files_allowed_and_nowhere_to_print(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    library, directory = tmp_path / "many.so", tmp_path / "data"
    source = ROOT / "tests/support/c/many_open_files.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    monkeypatch.setenv("LD_PRELOAD", str(library))
    assert subprocess.check_output([sys.executable, "-Sc", LIMITS]).split() == [b"%d" % 2**30] * 3
    status = directory / "replica.json"

    with (
        Path("/dev/full").open("wb") as full,
        subprocess.Popen([*RUN, directory], stdout=subprocess.PIPE, stderr=full, cwd=APPS) as run,
    ):
        try:
            assert run.stdout is not None
            run.stdout.close()
            wait_until(
                lambda: status.exists() and json.loads(status.read_text())["state"] == "ready",
                "it is ready",
            )
            assert call(["snapshot", "--dir", str(directory)]) == 0
            run.terminate()
            assert run.wait(DEADLINE_S) == 0
        finally:
            run.kill()


@pytest.mark.long
def test_a_start_on_a_read_only_disk_exits_with_a_one_line_error(tmp_path: Path) -> None:
    with mounted(tmp_path / "disk", "-t", "tmpfs", "-o", "ro", "tmpfs"):
        result = subprocess.run(
            [*RUN, tmp_path / "disk"],
            capture_output=True,
            cwd=APPS,
            timeout=DEADLINE_S,
            check=False,
        )

    (message,) = result.stderr.splitlines()
    assert result.returncode == 1 and b"Read-only file system" in message


@pytest.mark.campaign
@pytest.mark.skipif(not shutil.which("musl-gcc"), reason="needs musl-gcc (Debian: musl-tools)")
def test_rings_and_doorbells_link_with_musl(tmp_path: Path) -> None:
    sources = [ROOT / f"shm/{name}.c" for name in ("ring", "doorbell", "histogram", "waiting")]
    options = ("-std=gnu11", "-shared", "-fPIC", "-Wl,--no-undefined")

    subprocess.run(["musl-gcc", *options, "-o", tmp_path / "shm.so", *sources], check=True)
