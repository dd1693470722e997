"""Builds and runs initiator.cpp, with the settings that the manual shows."""

import re
import subprocess
import time
from pathlib import Path

import pytest
from paths import ROOT
from processes.replica import DEADLINE_S, wait_until

from .cases import CASES, DICTIONARY

PASSWORD = "change me"
SETTINGS = re.search(r"```ini\n(.*?)```", (ROOT / "docs/guides/fix.md").read_text(), re.DOTALL)[1]
needs_quickfix = pytest.mark.skipif(
    not Path("/usr/include/quickfix").is_dir(), reason="needs g++ and libquickfix-dev"
)
needs_openssl = pytest.mark.skipif(
    not Path("/usr/include/openssl").is_dir(), reason="needs libssl-dev"
)


def build_initiator(directory: Path, *, tls: bool = False) -> Path:
    program, source = directory / "initiator", Path(__file__).with_name("initiator.cpp")
    flags = ("-std=c++14", "-Wno-deprecated")  # Its headers have exception specifications.
    libraries = ["-lquickfix", "-pthread"]
    if tls:
        libraries += ["-DHAVE_SSL=1", "-lssl", "-lcrypto"]
    subprocess.run(["g++", *flags, source, "-o", program, *libraries], check=True)
    return program


class Initiator:
    """A running initiator, and its own records."""

    def __init__(self, program: Path, directory: Path, ports: list[int], times=(), **defaults):
        """`defaults`: further settings."""
        settings = SETTINGS.replace("=9878\n", "=FIRST\n").replace("=9879\n", f"={ports[1]}\n")
        settings = settings.replace("=FIRST\n", f"={ports[0]}\n")
        validation = f"DataDictionary={DICTIONARY}" if CASES else "UseDataDictionary=N"
        settings = settings.replace("DataDictionary=FIX44.xml", validation)
        further = "".join(f"{name}={value}\n" for name, value in defaults.items())
        settings = settings.replace("[DEFAULT]\n", f"[DEFAULT]\n{further}")
        # Its day must not end during the test.
        opening = f"{(time.gmtime().tm_hour + 12) % 24:02}:00:00"
        (directory / "initiator.cfg").write_text(settings.replace("00:00:00", opening))
        self.log = directory / "initiator.log"
        with self.log.open("wb") as output:
            self.process = subprocess.Popen(
                [program, "initiator.cfg", PASSWORD, *map(str, times)],
                cwd=directory,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                text=True,
            )

    def __enter__(self):
        return self

    def __exit__(self, *raised) -> None:
        with self.process:
            self.process.kill()

    def send(self, count: int) -> None:
        print(count, file=self.process.stdin, flush=True)

    def records(self, kind: str) -> list[list[str]]:
        lines = self.log.read_text().split("\n")[:-1]
        return [line.split(" ")[1:] for line in lines if line.partition(" ")[0] == kind]

    def wait_for(self, kind: str, count: int) -> None:
        def has_them() -> bool:
            assert self.process.poll() is None, self.log.read_text()[-2_000:]
            time.sleep(0.02)  # Reading the records again is not cheap.
            return len(self.records(kind)) >= count

        wait_until(has_them, f"{count} times {kind}", lambda: self.log.read_text()[-2_000:])

    def log_out(self) -> None:
        self.process.stdin.close()
        assert self.process.wait(DEADLINE_S) == 0
