"""A ring's throughput for 8-byte messages between two C processes, compared with the Disruptor
between two Java threads.

ring_native.c and DisruptorOneToOne.java do the same work: equal batches, numbers that are summed
and checked, and waiting by spinning and yielding. Both are compiled on demand. If one lacks a
prerequisite, the reason is reported and the other is still measured. A ring slot adds an 8-byte
header to the message.
"""

import shutil
import statistics
import subprocess
import tempfile
from pathlib import Path

from .... import shm

RING = "leftfold ring, C"
DISRUPTOR = "Disruptor, one to one, Java"
BATCH = 1024
PASSES = 5
WARM_UP_PASSES = 2
"""The first passes are discarded: memory is cold, and Java's JIT has not run yet."""
JARS = (
    Path("/usr/share/java/disruptor.jar"),
    Path("/usr/share/maven-repo/com/lmax/disruptor/debian/disruptor-debian.jar"),
)
HERE = Path(__file__).parent
MAIN_CLASS = "DisruptorOneToOne"


class Absent(Exception):
    """Something is not installed; the message says what."""


def measure(messages: int, batch: int = BATCH) -> tuple[dict[str, float], dict[str, str]]:
    """Return each system's messages per second (the median of the later passes), and the reason for
    each system that was not measured.
    """
    rates: dict[str, float] = {}
    absent: dict[str, str] = {}
    with tempfile.TemporaryDirectory(prefix="leftfold-bench-") as directory:
        for name, compiled in ((RING, _compiled_ring), (DISRUPTOR, _compiled_disruptor)):
            try:
                command = compiled(Path(directory))
            except Absent as reason:
                absent[name] = str(reason)
                continue
            rates[name] = _run(command, messages, batch)
    return rates, absent


def _run(command: list[str], messages: int, batch: int) -> float:
    arguments = [*command, str(messages), str(batch), str(PASSES)]
    result = subprocess.run(arguments, stdout=subprocess.PIPE, text=True, check=True)
    passes = [float(line) for line in result.stdout.split()]
    assert len(passes) == PASSES
    return statistics.median(passes[WARM_UP_PASSES:])


def _compiled_ring(directory: Path) -> list[str]:
    compiler = shutil.which("cc")
    if compiler is None:
        raise Absent("there is no C compiler: apt install gcc")
    sources = Path(shm.__file__).parent
    files = [sources / name for name in ("ring.c", "doorbell.c", "histogram.c")]
    if not all(file.exists() for file in files):
        raise Absent("the sources of the ring are not installed: run it in a clone")
    program = directory / "ring_native"
    options = ["-std=gnu11", "-O3", f"-I{sources}", "-o", str(program)]
    libraries = ["-lrt", "-lpthread"]
    subprocess.run(
        [compiler, *options, str(HERE / "ring_native.c"), *map(str, files), *libraries], check=True
    )
    return [str(program)]


def _compiled_disruptor(directory: Path) -> list[str]:
    java, compiler = shutil.which("java"), shutil.which("javac")
    if java is None or compiler is None:
        raise Absent("there is no java and javac: apt install default-jdk-headless")
    jar = next((jar for jar in JARS if jar.exists()), None)
    if jar is None:
        raise Absent("the Disruptor is not installed: apt install libdisruptor-java")
    source = str(HERE / f"{MAIN_CLASS}.java")
    subprocess.run([compiler, "-cp", str(jar), "-d", str(directory), source], check=True)
    return [java, "-cp", f"{jar}:{directory}", MAIN_CLASS]
