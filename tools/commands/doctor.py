"""`leftfold doctor`: check whether this machine can run a replica well, with a remedy if not.

A replica running in the directory, or directly below it, is asked about its clock.

Every finding is looked up or measured on the spot, and every warning comes with a remedy. Nothing
is changed; the file used to measure fsync is removed.
"""

import json
import os
import platform
import resource
import shutil
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import attrs
from attrs import frozen
from rich.markup import escape
from rich.table import Table

from ...actors.determinism.python_versions import untested
from ...actors.machine.self_test import check_interpreter
from ...runtime.errors import OperatorError
from ...runtime.journal.direct_io import BlockBuffer
from ...runtime.protocol.slots import CONTROL_STATUS
from ...runtime.replica.cgroups import (
    CGROUPS,
    available_bytes,
    own_membership,
    quota_cores,
)
from ...runtime.replica.config import MIB, TransportLimits
from ...runtime.replica.topology import RINGS
from ..replicas.admin_client import AdminClient, address_of
from ..replicas.own_credentials import use_credentials_of
from ..terminal.console import stdout_console

REPLY_TIMEOUT_S = 2.0
SYNCS_MAX = 300
SYNC_SECONDS_MAX = 1.0
SYNC_BYTES = 4096
SYNC_SLOW_NS = 5_000_000
DISK_FREE_MIN_BYTES = 1024 * MIB
KERNEL_MIN = (5, 3)
NOFILE_SPARE = 256
PROCESS_BYTES = 25 * MIB
"""The memory that each of the five processes uses at startup."""
GOOD_CLOCKS = ("tsc", "kvm-clock", "arch_sys_counter", "hyperv_clocksource_tsc_page")
MEMORY_FILESYSTEMS = ("tmpfs", "ramfs")


@frozen
class Finding:
    """The result of one check."""

    name: str
    ok: bool
    found: str
    remedy: str | None = None


def doctor(directory: Path = Path("."), /, *, json: bool = False) -> None:
    """Check whether this machine is fit to run a replica, and suggest a fix for each warning.

    Parameters
    ----------
    directory
        Where the replica's data will be; its disk is measured.
    json
        Print the findings as one JSON object.
    """
    if not directory.is_dir():
        raise OperatorError(f"{directory} is not a directory: name an existing one to measure.")
    if not os.access(directory, os.W_OK | os.X_OK):
        raise OperatorError(f"{directory} cannot be written: choose another, or change its mode.")
    findings = list(_examine(directory))
    if json:
        _print_json(findings)
    else:
        _print_table(findings)


def _print_json(findings: list[Finding]) -> None:
    report = {
        "ok": all(finding.ok for finding in findings),
        "findings": [attrs.asdict(finding) for finding in findings],
    }
    print(json.dumps(report, indent=2))


def _print_table(findings: list[Finding]) -> None:
    table = Table(box=None, show_header=False, pad_edge=False)
    for finding in findings:
        mark = "[green]ok[/]" if finding.ok else "[yellow]warn[/]"
        detail = escape(finding.found)
        if finding.remedy:
            detail += f"\n[yellow]→ {escape(finding.remedy)}[/]"
        table.add_row(mark, finding.name, detail)
    console = stdout_console(markup=True)
    console.print(table)
    warnings = sum(not finding.ok for finding in findings)
    console.print("Everything is fine." if not warnings else f"Warnings: {warnings}.")


def _examine(directory: Path) -> Iterator[Finding]:
    yield _python()
    yield _compiler()
    yield _kernel()
    yield _clock()
    yield from _time_of_day(directory)
    yield _cores()
    yield _memory()
    yield _shared_memory()
    yield _open_files()
    yield _disk_space(directory)
    yield _sync_speed(directory)
    yield _direct_io(directory)


def _python() -> Finding:
    detail = f"{platform.python_implementation()} {platform.python_version()}"
    try:
        check_interpreter(with_sets=True, with_graphs=True)
    except RuntimeError as error:
        return Finding("python", False, detail, str(error))
    warning = untested()
    return Finding("python", not warning, detail, warning or None)


def _compiler() -> Finding:
    for name in ("cc", "gcc", "clang"):
        path = shutil.which(name)
        if path:
            return Finding("compiler", True, path)
    remedy = "Only a build from source needs one: apt install gcc."
    return Finding("compiler", False, "no C compiler", remedy)


def _kernel() -> Finding:
    release = platform.release()
    numbers = tuple(int(part) for part in release.split("-")[0].split(".")[:2] if part.isdigit())
    libc = " ".join(platform.libc_ver())
    detail = f"{platform.system()} {release}, {libc}"
    if numbers >= KERNEL_MIN:
        return Finding("kernel", True, detail)
    return Finding("kernel", False, detail, "leftfold needs Linux 5.3 or later (pidfd_open).")


def _clock() -> Finding:
    path = Path("/sys/devices/system/clocksource/clocksource0/current_clocksource")
    try:
        source = path.read_text().strip()
    except OSError:
        return Finding("clock", True, "source unknown")
    begin_ns = time.perf_counter_ns()
    for _ in range(1000):
        time.monotonic_ns()
    reading_ns = (time.perf_counter_ns() - begin_ns) // 1000
    detail = f"{source}, {reading_ns} ns per read"
    if source in GOOD_CLOCKS:
        return Finding("clock", True, detail)
    remedy = f"Reading {source} needs a system call: boot with clocksource=tsc if the machine can."
    return Finding("clock", False, detail, remedy)


def _time_of_day(directory: Path) -> Iterator[Finding]:
    """What the replicas in this directory report about the members' clocks."""
    records = sorted((*directory.glob("replica.json"), *directory.glob("*/replica.json")))
    if len(records) == 1:  # Several may be of different clusters, with a token each.
        use_credentials_of(records[0].parent)
    for record in records:
        address = address_of(record.parent)
        if address is None:
            continue
        try:
            with AdminClient(address, REPLY_TIMEOUT_S) as client:
                status = json.loads(client.control(CONTROL_STATUS).body)
        except OperatorError as error:
            yield Finding("time of day", False, f"{record.parent} did not answer", str(error))
            continue
        notes: list[str] = status["clock"]["notes"]
        if notes:
            yield Finding("time of day", False, f"wrong for {record.parent}", " ".join(notes))
        else:
            yield Finding("time of day", True, f"no difference or jump seen by {record.parent}")


def _cores() -> Finding:
    cores = min(len(os.sched_getaffinity(0)), quota_cores(own_membership(), CGROUPS))
    if cores >= 2:
        return Finding("cores", True, f"{cores} available")
    remedy = "The replica's four processes have to share one core: give it two or more."
    return Finding("cores", False, f"{cores} available", remedy)


def _memory() -> Finding:
    """Check the memory available on this machine, or to this container."""
    limits = TransportLimits()
    rings = sum(ring.capacity_bytes(limits) for ring in RINGS)
    needed = rings + 5 * PROCESS_BYTES
    free = available_bytes()
    detail = f"{free // MIB} MiB free; one replica uses {needed // MIB} MiB plus its state"
    if free >= needed:
        return Finding("memory", True, detail)
    remedy = "Give it more memory, or stop other programs; in a container: --memory."
    return Finding("memory", False, detail, remedy)


def _shared_memory() -> Finding:
    """Check the space for the rings. A small /dev/shm, as in a container, needs no action."""
    needed = sum(ring.capacity_bytes(TransportLimits()) for ring in RINGS)
    try:
        stat = os.statvfs("/dev/shm")
    except OSError as error:
        return Finding("/dev/shm", True, f"{error.strerror}: the rings use ordinary memory instead")
    free = stat.f_bavail * stat.f_frsize
    detail = f"{free // MIB} MiB free; the rings of one replica take {needed // MIB + 1} MiB"
    small = "" if free >= needed else ", and what does not fit uses ordinary memory"
    return Finding("/dev/shm", True, detail + small)


def _open_files() -> Finding:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = TransportLimits().connections_max + NOFILE_SPARE
    detail = f"{soft} (hard limit {hard})"
    if soft >= needed or soft == resource.RLIM_INFINITY:
        return Finding("open files", True, detail)
    return Finding(
        "open files",
        False,
        detail,
        f"Too low for a replica's maximum number of connections: ulimit -n {needed}.",
    )


def _disk_space(directory: Path) -> Finding:
    stat = os.statvfs(directory)
    free = stat.f_bavail * stat.f_frsize
    detail = f"{free // MIB} MiB free in {directory.resolve()}"
    if free >= DISK_FREE_MIN_BYTES:
        return Finding("disk", True, detail)
    return Finding("disk", False, detail, "The log grows: make room, or choose another directory.")


def _sync_speed(directory: Path) -> Finding:
    times_ns = sorted(measure_syncs_ns(directory))
    p50_ns = times_ns[len(times_ns) // 2]
    p99_ns = times_ns[(len(times_ns) * 99) // 100]
    filesystem = filesystem_of(directory)
    detail = (
        f"fdatasync p50 {p50_ns / 1e6:.3f} ms, p99 {p99_ns / 1e6:.3f} ms "
        f"({len(times_ns)} x {SYNC_BYTES // 1024} KiB on {filesystem})"
    )
    if filesystem in MEMORY_FILESYSTEMS:
        remedy = "This directory is in memory and lost after a power cut: choose one on a disk."
        return Finding("fsync", False, detail, remedy)
    if p50_ns > SYNC_SLOW_NS:
        remedy = "Each batch of commands waits for one sync: use a local SSD."
        return Finding("fsync", False, detail, remedy)
    return Finding("fsync", True, detail)


def _direct_io(directory: Path) -> Finding:
    """Check how the journal would write here. Both ways are equally safe."""
    try:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            file.write(bytes(2 * SYNC_BYTES))
            if BlockBuffer().adopt(file.fileno(), SYNC_BYTES):
                return Finding("journal", True, "written with O_DIRECT")
    except OSError as error:
        raise OperatorError(f"Cannot try O_DIRECT in {directory}: {error.strerror}.") from None
    detail = f"written through the page cache: {filesystem_of(directory)} refuses O_DIRECT"
    return Finding("journal", True, detail)


def measure_syncs_ns(directory: Path) -> list[int]:
    """Append to a file and fdatasync it, as the journal does, for up to a second, timing each."""
    block = os.urandom(SYNC_BYTES)
    times_ns: list[int] = []
    descriptor, name = tempfile.mkstemp(prefix=".leftfold-doctor-", dir=directory)
    try:
        until_ns = time.monotonic_ns() + int(SYNC_SECONDS_MAX * 1e9)
        os.posix_fallocate(descriptor, 0, SYNC_BYTES * SYNCS_MAX)
        while len(times_ns) < SYNCS_MAX:
            os.write(descriptor, block)
            begin_ns = time.monotonic_ns()
            os.fdatasync(descriptor)
            end_ns = time.monotonic_ns()
            times_ns.append(end_ns - begin_ns)
            if end_ns > until_ns:
                break
    except OSError as error:
        raise OperatorError(f"Cannot measure fsync in {directory}: {error.strerror}.") from None
    finally:
        os.close(descriptor)
        os.unlink(name)
    return times_ns


def filesystem_of(directory: Path) -> str:
    """The type of the file system that holds a directory."""
    device = os.stat(directory).st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        before, _, after = line.partition(" - ")
        if before.split()[2] == number:
            return after.split()[0]
    return "an unknown file system"
