"""Installs a copy of the working tree whose C has the address and undefined-behavior sanitizers.

The copy has its own virtual environment, so every process that a test starts from it imports the
sanitized modules. That environment borrows all other packages from the running one. The compiler is
clang: it has both sanitizers in one library, so both obey `log_path`, and it has libFuzzer.
"""

import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path
from typing import IO

from attrs import frozen
from paths import DATA, ROOT

FLAGS = [
    "-fsanitize=address,undefined",
    "-fno-wrapv",  # Python's own flags would hide signed overflows.
    "-fno-omit-frame-pointer",
    "-g1",
    "-UNDEBUG",
    "-DLEFTFOLD_SANITIZED",
]
ADDRESS_OPTIONS = [
    "detect_leaks=0",  # Python does not free everything at exit. Leaks have their own tests.
    "allocator_may_return_null=1",  # Tests provoke MemoryError.
    "malloc_context_size=0",  # A stack for each allocation would make Python much slower.
    "quarantine_size_mb=32",  # How much freed memory is watched; the default is slower too.
    "handle_sigbus=0",  # A full disk raises it, and shm/mapped_file.c has its own handler.
]
NO_CLANG = "This needs clang and its sanitizers: apt install clang libclang-rt-dev llvm"


def copy_tree(copy: Path) -> None:
    """Copy the files that git does not ignore into a new repository: a test lists them with git."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in os.fsdecode(subprocess.check_output(listing, cwd=ROOT)).split("\0"):
        if name and os.path.lexists(ROOT / name):
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name, follow_symlinks=False)
    for arguments in (["init", "--quiet"], ["add", "--all"]):
        subprocess.run(["git", *arguments], cwd=copy, check=True)


def runtime_library() -> Path:
    """The shared library of clang's sanitizers. Exits with advice if it is not installed."""
    for name in (f"libclang_rt.asan-{platform.machine()}.so", "libclang_rt.asan.so"):
        path = Path(subprocess.getoutput(f"clang -print-file-name={name}"))
        if path.is_file():
            return path
    sys.exit(NO_CLANG)


@frozen
class SanitizedBuild:
    """A folder with the copy, its virtual environment, and the sanitizers' reports."""

    folder: Path

    @property
    def tree(self) -> Path:
        return self.folder / "leftfold"

    @property
    def python(self) -> Path:
        return self.folder / "venv/bin/python"

    @property
    def packages(self) -> Path:
        return next(self.folder.glob("venv/lib/python*/site-packages"))

    def install(self, *flags: str) -> None:
        """Copy the working tree, and compile it with these flags besides the sanitizers'."""
        if shutil.which("clang") is None:
            sys.exit(NO_CLANG)
        print("Compiling a copy of leftfold with the sanitizers.", flush=True)
        copy_tree(self.tree)
        venv.create(self.folder / "venv", symlinks=True)
        (self.packages / "borrowed.pth").write_text(sysconfig.get_path("purelib"))
        compiler = {
            "CC": "clang",
            "LDSHARED": "clang -shared",
            "CFLAGS": " ".join([*FLAGS, *flags]),
            "PYTHONWARNINGS": "ignore",
        }
        only_leftfold = ["--no-index", "--no-deps", "--no-build-isolation", "--ignore-installed"]
        install = [self.python, "-m", "pip", "install", "--quiet", *only_leftfold]
        subprocess.run([*install, "--editable", self.tree], env=os.environ | compiler, check=True)
        # Under the sanitizers, compiling the same modules at their import would take much longer.
        sources = ["actors", "raft", "runtime", "shm", "tools", "tests/support"]
        compile_all = [self.python, "-m", "compileall", "-q", "-x", "typing", *sources]
        subprocess.run(compile_all, cwd=self.tree, check=True)

    def preload(self, library: Path, *, halts: bool = False) -> None:
        """Replace the copy's `python` with a script that loads this runtime of the sanitizers.

        Inherited variables would not do, since a replica clears the environment of its processes.
        Reports go to files, since nobody may read a child's output or its exit status. With
        `halts`, undefined behavior ends a process, as an invalid access always does.
        """
        log_path = f"log_path={self.folder}/report"
        variables = {
            "LD_PRELOAD": str(library),
            "ASAN_OPTIONS": ":".join([*ADDRESS_OPTIONS, log_path]),
            "UBSAN_OPTIONS": f"print_stacktrace=1:halt_on_error={halts:d}:{log_path}",
            "PYTHONMALLOC": "malloc",  # The sanitizer cannot see into Python's own allocator.
        }
        exports = shlex.join(f"{name}={value}" for name, value in variables.items())
        interpreter = shlex.quote(os.path.realpath(sys.executable))
        self.python.unlink()
        self.python.write_text(f'#!/bin/bash\nexport {exports}\nexec -a "$0" {interpreter} "$@"\n')
        self.python.chmod(0o755)
        # Other programs that tests start, such as Redis and Node.js, run without it.
        (self.packages / "preload.pth").write_text("import os; os.environ.pop('LD_PRELOAD', None)")

    def run(self, *arguments: str | Path, output: IO[str] | None = None) -> int:
        """Run the copy's Python in its tree; returns the exit status."""
        environment = os.environ | {
            "PYTHONPATH": f"{self.tree}/tests/support",
            "LEFTFOLD_DATA": str(DATA.resolve()),
        }
        return subprocess.call(
            [self.python, "-P", *arguments],
            cwd=self.tree,
            env=environment,
            stdout=output,
            stderr=output,
        )

    def take_reports(self) -> list[str]:
        """Remove and return what the sanitizers have reported, one text for each process."""
        reports = []
        for path in sorted(self.folder.glob("report.*")):
            text = path.read_text(errors="replace")
            path.unlink()
            # A refused allocation is no fault: Python raises MemoryError.
            if any("failed to allocate 0x" not in line for line in text.splitlines()):
                reports.append(text)
        return reports
