"""The build steps that find the packages and the C files, and compile the extension modules.

pyproject.toml names only the top-level folders, so a new file needs no entry there. Sources are
sorted, which keeps the link order the same on every machine. An extension whose C defines
`PyInit_<name>` is compiled as it is. For the others, cffi (out-of-line API mode) generates the
binding from the headers. cffi understands plain declarations only, so it does not see the lines of
a header between `#ifndef CFFI_CDEF` and its `#endif`. Generated C goes to the build directory, not
into the source tree.

For macOS and Windows, only the portable extension is built. A wheel is for the platform that
`--plat-name` names, if that is given; the caller then provides the cross compiler and the modules'
suffix. A wheel has no debug information unless CFLAGS asks for it; an editable installation has.
"""

import os
import platform
import re
import subprocess
import sys
import sysconfig
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from graphlib import TopologicalSorter
from pathlib import Path

from cffi import FFI
from setuptools import Extension
from setuptools.command import bdist_wheel as setuptools_bdist_wheel
from setuptools.command import build_ext as setuptools_build_ext
from setuptools.command import build_py as setuptools_build_py

HIDDEN_FROM_CFFI = re.compile(r"^#ifndef CFFI_CDEF\n.*?^#endif[^\n]*\n", re.MULTILINE | re.DOTALL)
INCLUDED = re.compile(r'^#include "(.+)"', re.MULTILINE)
FLAGS = ["-std=gnu11", "-Wall", "-Wextra", "-fvisibility=hidden", "-ffp-contract=off"]
# These flags override CFLAGS. A sanitized build chooses its own level, since -O3 takes it minutes.
if "-fsanitize" not in os.environ.get("CFLAGS", ""):
    FLAGS.append("-O3")
GLIBC_MIN = (2, 26)  # The first with pwritev2.
PORTABLE = "leftfold.actors._native"
"""The only extension that is also built for macOS and Windows, where no replica runs."""
FOR_MAINTAINERS = (
    "runtime/builds/first_release/rebuild.py",
    "shm/build_extensions.py",
    "tools/api_reference.py",
    "tools/deployment/cross.py",
    "tools/deployment/wheels.py",
    "tools/reference.py",
)
"""The modules that a wheel leaves out."""
BENCHMARKS = Path("tools/benchmarks")
FOR_BENCH = {
    ".": "accounts bank clients cluster replica ring",
    "load": (
        "bank_app bank_client connection frames_load open_loop plain_bank_app plain_ledger_app "
        "resp_load"
    ),
    "measure": "missing_packages report ring_latency slow_disk steal_time",
    "rivals": "DisruptorOneToOne etcd iceoryx pysyncobj redis_server ring_native",
}
"""The benchmark files that `leftfold bench` needs, by folder and without their suffixes."""
HEADERS = b"#include <Python.h>\n#include <stdatomic.h>\n"
"""A C source that can be preprocessed only if the compiler and the headers are installed."""


def unsupported() -> str:
    """Return the requirement that this system fails to meet; empty if it is supported."""
    system = platform.system()
    if system == "Windows":
        return "its wheel on Windows, which `make wheel` builds on Linux or in WSL"
    if system not in ("Linux", "Darwin"):
        return f"Linux, macOS or Windows, and this is {system}"
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return "a Python with the GIL, and this is a free-threaded build"
    library, version = platform.libc_ver()
    if library == "glibc" and tuple(map(int, re.findall(r"\d+", version))) < GLIBC_MIN:
        return f"glibc {GLIBC_MIN[0]}.{GLIBC_MIN[1]} or later, and this is {version}"
    return ""


def refuse(needed: str) -> None:
    """Abort the installation."""
    sys.exit(
        f"leftfold needs {needed}; the image of tools/deployment/Containerfile has all it needs."
    )


def is_shipped(file: Path) -> bool:
    """Return whether a wheel includes this file of a package."""
    if file.is_relative_to(BENCHMARKS):
        names = FOR_BENCH.get(file.parent.relative_to(BENCHMARKS).as_posix())
        return names is not None and file.stem in ("__init__", *names.split())
    return file.as_posix() not in FOR_MAINTAINERS


class bdist_wheel(setuptools_bdist_wheel.bdist_wheel):
    """setuptools' bdist_wheel, with a clear error on unsupported systems."""

    def finalize_options(self) -> None:
        """Refuse an unsupported system, for which setuptools would raise an exception."""
        if reason := unsupported():
            refuse(reason)
        super().finalize_options()


class build_py(setuptools_build_py.build_py):
    """setuptools' build_py, with every package below those that pyproject.toml maps to folders."""

    def finalize_options(self) -> None:
        """Find the packages."""
        roots = {Path(folder): name for name, folder in self.distribution.package_dir.items()}
        self.distribution.packages = sorted(
            ".".join((name, *file.parent.relative_to(root).parts))
            for root, name in roots.items()
            for file in files_of(root, "__init__.py", roots)
        )
        super().finalize_options()

    def find_package_modules(self, package: str, package_dir: str) -> list[tuple[str, str, str]]:
        """Leave out the modules that users do not run."""
        modules = super().find_package_modules(package, package_dir)
        return [module for module in modules if is_shipped(Path(module[2]))]

    def find_data_files(self, package: str, src_dir: str) -> list[str]:
        """Find a package's data files, leaving out any that a wheel does not ship."""
        files = super().find_data_files(package, src_dir)
        return [file for file in files if is_shipped(Path(file))]

    def run(self) -> None:
        """Build the modules, and write stubs for the module names that have no file.

        At run time, `leftfold.actors.ledger` imports actors/examples/ledger.py (see that folder's
        __init__.py). Type checkers cannot know that, so each such alias gets a stub.
        """
        super().run()
        if self.editable_mode:
            return
        actors = Path(self.build_lib, "leftfold", "actors")
        examples = actors / "examples"
        for module in sorted(examples.rglob("*.py")):
            if module != examples / "__init__.py":
                self.write_stub(module, actors / module.relative_to(examples))
        for module in sorted(actors.glob("cache/*.py")):
            self.write_stub(module, examples / module.relative_to(actors))

    def write_stub(self, module: Path, alias: Path) -> None:
        """Lead type checkers from an alias to the module that it stands for."""
        parts = module.relative_to(self.build_lib).with_suffix("").parts
        name = ".".join(parts).removesuffix(".__init__")
        alias.parent.mkdir(parents=True, exist_ok=True)
        alias.with_suffix(".pyi").write_text(f"from {name} import *\n")


class build_ext(setuptools_build_ext.build_ext):
    """setuptools' build_ext, with cffi's bindings, and a clear error on unsupported systems."""

    def finalize_options(self) -> None:
        """Refuse other systems when pip asks for metadata, before it compiles any dependency."""
        if reason := unsupported():
            refuse(reason)
        self.parallel = True
        find_sources(self.distribution.ext_modules)
        super().finalize_options()

    def is_for(self, system: str) -> bool:
        """Return whether the name of the target platform begins with `system`. The platforms
        `manylinux` and `musllinux` count as `linux`."""
        _, named = self.distribution.get_option_dict("bdist_wheel").get("plat_name", ("", ""))
        return re.sub("^(many|musl)", "", named or self.plat_name).startswith(system)

    def run(self) -> None:
        """Leave out the modules that only a replica needs, unless the target can run one."""
        if not self.is_for("linux"):
            self.extensions = [ext for ext in self.extensions if ext.name == PORTABLE]
        if not self.inplace and not asks_for_debug_information():
            # It would be almost a third of a wheel. The functions' names stay, for profiles.
            for ext in self.extensions:
                ext.extra_compile_args.append("-g0")
        super().run()

    def build_extensions(self) -> None:
        """Compile all extension modules, if there are a compiler and headers."""
        includes = [f"-I{folder}" for folder in self.compiler.include_dirs]
        command = [*self.compiler.compiler_so, *includes, "-E", "-x", "c", "-"]
        try:
            subprocess.run(command, input=HEADERS, capture_output=True, check=True)
        except OSError, subprocess.CalledProcessError:
            refuse(
                "a C compiler and the headers of Python and the C library where no wheel fits "
                "(`apt install gcc python3-dev`; with musl, `apk add gcc musl-dev python3-dev`; "
                "on macOS, `xcode-select --install`)"
            )
        compile_serially = self.compiler.compile
        cores = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count()
        with ThreadPoolExecutor(cores) as pool:
            # setuptools compiles the files of one module in turn, and one module has most files.
            def compile_in_parallel(sources: list[str], **options: object) -> list[str]:
                objects = pool.map(lambda source: compile_serially([source], **options), sources)
                return [file for (file,) in objects]

            self.compiler.compile = compile_in_parallel
            super().build_extensions()

    def build_extension(self, ext: Extension) -> None:
        """Compile one extension module, with a cffi binding if it needs one."""
        if not defines_module(ext):
            ext.sources.append(str(self.write_glue(ext)))
        super().build_extension(ext)

    def write_glue(self, ext: Extension) -> Path:
        """Generate the C that binds the headers' declarations to Python."""
        headers = in_include_order([Path(header) for header in ext.depends])
        ffi = FFI()
        for header in headers:
            ffi.cdef(HIDDEN_FROM_CFFI.sub("", header.read_text()))
        ffi.set_source(ext.name, "\n".join(f'#include "{header.name}"' for header in headers))
        glue = Path(self.build_temp, ext.name.replace(".", "_") + "_glue.c")
        glue.parent.mkdir(parents=True, exist_ok=True)
        ffi.emit_c_code(str(glue))
        return glue


def asks_for_debug_information() -> bool:
    """Return whether CFLAGS has a flag such as -g. Python's own flags have one in any case."""
    return any(flag.startswith("-g") for flag in os.environ.get("CFLAGS", "").split())


def files_of(folder: Path, pattern: str, roots: Collection[Path]) -> list[Path]:
    """Return the matching files in `folder`, at any depth. `folder` is one of `roots`, which may be
    nested in each other. A file belongs only to the nearest root above it."""
    return sorted(
        file
        for file in folder.rglob(pattern)
        if next(parent for parent in file.parents if parent in roots) == folder
    )


def find_sources(extensions: list[Extension]) -> None:
    """Replace the folders among each extension's sources by their C files and headers."""
    roots = {Path(source) for ext in extensions for source in ext.sources if Path(source).is_dir()}
    includes = sorted({str(header.parent) for root in roots for header in root.rglob("*.h")})
    for ext in extensions:
        # setuptools may set the command up more than once.
        if folders := [Path(source) for source in ext.sources if Path(source) in roots]:
            files = [file for folder in folders for file in files_of(folder, "*.[ch]", roots)]
            ext.sources = [str(file) for file in files if file.suffix == ".c"]
            ext.depends += [str(file) for file in files if file.suffix == ".h"]
            ext.include_dirs += includes
            ext.extra_compile_args[:0] = FLAGS


def in_include_order(headers: list[Path]) -> list[Path]:
    """Sort the headers so that each follows those it includes, since cffi ignores #include."""
    by_name = {header.name: header for header in headers}
    needs = {name: INCLUDED.findall(header.read_text()) for name, header in by_name.items()}
    return [by_name[name] for name in TopologicalSorter(needs).static_order() if name in by_name]


def defines_module(ext: Extension) -> bool:
    """Return whether the extension's own C defines the module, so that it needs no binding."""
    start = "PyInit_" + ext.name.rpartition(".")[2]
    return any(start in Path(source).read_text() for source in ext.sources)
