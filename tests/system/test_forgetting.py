"""With --forget-after and --max-age, deleted data leaves every file of real replicas and backups."""

import contextlib
import io
import json
import random
import re
import shlex
import shutil
import tarfile
import tempfile
import time
from functools import partial
from pathlib import Path

import pytest
from paths import APPS, ROOT
from people import PLACES, Person
from processes.cluster import STEADY, cluster
from processes.command import leftfold, start
from processes.console_server import console
from processes.replica import DEADLINE_S, read_metric, replica, wait_until
from samples.age_keys import new_key

from leftfold import ActorFailed, BlockingClient, NoSuchActor, Rejected
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.snapshot_file import contents
from leftfold.tools.commands.status import ask_replica
from leftfold.tools.metrics.prometheus import Collector

pytestmark = pytest.mark.campaign

APP = "people:app"
DAY_S = 86_400
MARKER = re.compile(rb"gone-[a-z]+")


def markers_in(*directories: Path, key: Path | None = None) -> dict[str, set[str]]:
    """The deleted data in each file: as it is, decrypted, unpacked and decompressed."""
    while True:
        # Reading takes longer than a file lives here, so all of them are linked first.
        with (
            tempfile.TemporaryDirectory(dir=directories[0].parent) as links,
            contextlib.suppress(FileNotFoundError, OperatorError),
        ):
            files = [path for root in directories for path in root.rglob("*") if path.is_file()]
            linked = {path: Path(links, str(path).replace("/", "_")[-200:]) for path in files}
            for path, link in linked.items():
                link.hardlink_to(path)
            found = {path: MARKER.findall(readable(link, key)) for path, link in linked.items()}
            return {str(path): {*map(bytes.decode, one)} for path, one in found.items() if one}


def readable(path: Path, key: Path | None) -> bytes:
    content = path.read_bytes().rstrip(b"\0") if path.suffix != ".age" else path.read_bytes()
    if path.suffix == ".lfs":
        return content + b"".join(contents(path))
    if path.suffix == ".age" and ".writing" not in str(path):
        import pyrage

        identity = pyrage.x25519.Identity.from_str(key.read_text().split()[-1])
        content = pyrage.decrypt(content, [identity])
        with tarfile.open(fileobj=io.BytesIO(content)) as archive:
            for member in archive:
                if member.name.endswith(".lfs"):
                    key.with_name("member").write_bytes(archive.extractfile(member).read())
                    content += b"".join(contents(key.with_name("member")))
    return content


def wait_slowly(condition, what, output=str):
    """For conditions that are expensive to check."""
    return wait_until(lambda: condition() or time.sleep(0.25), what, output)


def places_in(found: dict[str, set[str]]) -> set[str]:
    return {marker.removeprefix("gone-") for markers in found.values() for marker in markers}


@contextlib.contextmanager
def planted(address: str, **options):
    """Registers two people, and erases one. Its clients stay connected, with their last replies."""
    with contextlib.ExitStack() as stack:
        first, second, third = (
            stack.enter_context(BlockingClient.connect(address, deadline_s=DEADLINE_S, **options))
            for _ in range(3)
        )
        third.ask("kept-key", Person.register("kept"))
        first.ask("gone-key", Person.register("gone"))
        with pytest.raises(Rejected):
            second.ask("gone-key", Person.reject("gone"))
        with pytest.raises(ActorFailed):
            third.ask("gone-key", Person.fail("gone"))
        third.ask("other-key", Person.overwrite("gone-overwritten"))
        yield third


def erase(client: BlockingClient) -> None:
    client.ask("other-key", Person.overwrite("new"))
    client.ask("gone-key", Person.erase())


def assert_intact(client: BlockingClient, directory: Path) -> None:
    assert [client.query(key, Person.read()) for key in ("kept-key", "other-key")] == [
        "kept-field",
        "new",
    ]
    with pytest.raises(NoSuchActor):
        client.query("gone-key", Person.read())

    def newest_snapshot():
        with contextlib.suppress(OSError, OperatorError, ValueError):
            return b"".join(contents(max(directory.glob("snapshots/*.lfs"))))

    state = wait_until(newest_snapshot, "a snapshot")
    assert b"kept-timer" in state and b"kept-effect" in state


def forgetting(directory: Path) -> dict:
    return ask_replica(directory)["forgetting"] or {"oldest_copy_s": 0, "overdue": None}


@pytest.mark.long
@pytest.mark.needs("pyrage")
@pytest.mark.parametrize(
    ("period_s", "kills"), [(5, 1), pytest.param(24, 9, marks=pytest.mark.long)]
)
def test_markers_leave_three_replicas_and_their_backups(tmp_path: Path, period_s: int, kills: int):
    rng, key, backups = random.Random(kills), tmp_path / "key.txt", tmp_path / "backups"
    options = ("--max-age", f"{period_s // 4}s", "--encrypt-to", new_key(key))
    with (
        cluster(tmp_path, APP, forget_after_s=period_s, **STEADY) as running,
        planted(",".join(f"{host}:{port}" for host, port in running.addresses)) as client,
    ):
        directories = [running.path(id) for id in running.replicas]
        last = running.status(running.leader())["log"]["last"]
        wait_until(lambda: running.status(1)["applied"] >= last, "replica 1 has the markers")
        assert leftfold("backup", directories[0], backups, *options).returncode == 0
        erase(client)
        erased_s = time.time()
        assert {"key", "overwritten"} <= places_in(markers_in(backups, key=key))
        for kill in range(kills):
            victim = rng.choice([1, 2, 3]) if kill % 3 else running.leader()
            running.kill(victim)
            running.start(victim)
            running.wait_ready(victim)
            index = running.status(victim)["applied"]
            wait_until(lambda: running.status(victim)["applied"] > index + 1, "sweeps")  # noqa: B023

        # A busy machine may miss so short a period: test_forgetting_schedule.py checks the timing.
        for directory in directories:
            wait_slowly(
                lambda: forgetting(directory)["oldest_copy_s"] > erased_s,  # noqa: B023
                "the oldest copy is newer than the erasure",
                running.output,
            )
        wait_slowly(
            lambda: not markers_in(*directories),
            "no markers",
            lambda: str(markers_in(*directories)),
        )
        wait_until(
            lambda: not leftfold("backup", directories[1], backups, *options).returncode, "a backup"
        )

        assert markers_in(backups, *directories, key=key) == {}
        for directory in directories:
            assert_intact(client, directory)
    assert leftfold("restore", backups, tmp_path / "restored", "--identity", key).returncode == 0
    with (
        replica(tmp_path / "restored", APP) as restored,
        BlockingClient(port=restored.port, deadline_s=DEADLINE_S) as client,
    ):
        assert_intact(client, restored.directory)


@pytest.mark.long
def test_a_jump_of_the_clock_replaces_old_files_but_leaves_two_snapshots(tmp_path: Path):
    data = tmp_path / "data"
    with replica(data, APP) as running, planted(f"127.0.0.1:{running.port}") as client:
        assert leftfold("snapshot", "--dir", data).returncode == 0
        wait_until(lambda: running.status()["failures"], "the report of the failure")
        erase(client)
        assert places_in(markers_in(data)) >= {*PLACES, "overwritten"}, "the search finds them all"
        assert ask_replica(data)["forgetting"] is None
    with replica(data, APP, forget_after_s=14 * DAY_S):
        wait_until(lambda: read_metric(data, "journal", "oldest_snapshot_index"), "a snapshot")
        wait_until(lambda: len([*data.glob("snapshots/*.lfs")]) == 2, "the next snapshot")
        assert "event" in places_in(markers_in(data))
        assert "forgets after 14d: the oldest copy" in leftfold("status", data).stdout

    def is_swept_and_stored(running) -> bool:
        """A start's first snapshot may precede its sweep. Then another follows."""
        is_swept = forgetting(data).get("kept_by") in ("log", "snapshot", "state")
        applied = read_metric(data, "consensus", "applied_index")
        return is_swept and running.events("snapshot")[-1]["index"] == applied

    # The period is in the log, so these starts need no option. The second is two days later.
    for days in (400, 402):
        with replica(data, APP, wall_offset_s=days * DAY_S) as running:
            wait_slowly(partial(is_swept_and_stored, running), "a snapshot after a sweep")
            wait_until(lambda: len([*data.glob("snapshots/*.lfs")]) == 2, "two snapshots")
            if days == 400:
                assert forgetting(data)["overdue"], "the older snapshot is from before the jump"
            else:
                wait_slowly(lambda: forgetting(data)["overdue"] is False, "it has caught up")
                wait_slowly(
                    lambda: not markers_in(data), "no markers", lambda: str(markers_in(data))
                )
                with BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client:
                    assert_intact(client, data)

    with replica(data, APP, wall_offset_s=403 * DAY_S, forget_after_s=0):
        wait_until(lambda: ask_replica(data)["forgetting"] is None, "the end of forgetting")


@pytest.mark.long
def test_status_and_metrics_name_what_holds_forgetting_back(tmp_path: Path):
    def wait_for(keeper: str) -> str:
        """A busy machine may name another cause for a moment, so all must agree in one attempt."""

        def status_text() -> str | None:
            status = forgetting(directory)
            if not (status["overdue"] and status["kept_by"] == keeper):
                return None
            metrics = {family.name: family.samples for family in Collector(directory).collect()}
            (age,), (limit,) = (
                metrics[f"leftfold_oldest_copy_{n}_seconds"] for n in ("age", "limit")
            )
            text = leftfold("status", directory).stdout
            is_named = age.labels == limit.labels == {"kept_by": keeper} and f"by: {keeper}" in text
            return text if is_named and age.value > limit.value == 3 else None

        return wait_slowly(status_text, keeper, lambda: str(forgetting(directory)))

    with replica(directory := tmp_path / "data", APP, forget_after_s=3) as running:
        address = f"127.0.0.1:{running.port}"
        export = ("export", APP, "--to", tmp_path / "events.jsonl", "--once", "--connect", address)
        assert leftfold(*export, cwd=APPS).returncode == 0
        with BlockingClient.connect(address, deadline_s=DEADLINE_S) as client:
            client.ask("a", Person.register("a"))
            text = wait_for("exporter")
            assert re.search(r"OVERDUE, held back by: exporter \(.*events.jsonl", text)
            client.ask("a", Person.fail_later())
            assert leftfold(*export, cwd=APPS).returncode == 0
        assert "a-event" in (tmp_path / "events.jsonl").read_text()
        assert "`leftfold parked`" in wait_for("parked timer")
        assert leftfold("parked", "--discard", "all", "--connect", address).returncode == 0
        wait_slowly(lambda: forgetting(directory)["overdue"] is False, "it catches up")


@pytest.mark.long
def test_the_console_and_the_audit_log_forget_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    data, cache = tmp_path / "data", tmp_path / "cache"
    cache.mkdir()
    monkeypatch.setenv("TMPDIR", str(cache))
    monkeypatch.setenv("LEFTFOLD_TOKEN", "secret")
    with (
        replica(data, APP, forget_after_s=4, tokens=("secret",)) as running,
        planted(address := f"127.0.0.1:{running.port}", token="secret") as client,
        console(data),
    ):
        assert leftfold("state", "Person", "gone-key", "--connect", address).returncode == 0
        wait_slowly(lambda: "field" in places_in(markers_in(cache)), "the console's index")
        erase(client)

        wait_slowly(
            lambda: not markers_in(data, cache), "no markers", lambda: str(markers_in(data, cache))
        )
        audit = [json.loads(line) for line in (data / "audit.jsonl").read_text().splitlines()]
        assert "inspect Person" in [record["request"] for record in audit]


@pytest.mark.long
@pytest.mark.needs("pyrage")
def test_run_passes_the_options_on_and_removes_what_a_killed_tool_has_left(tmp_path: Path):
    left, data = tmp_path / "leftfold-console-killed", tmp_path / "data"
    left.mkdir()
    options = ("--forget-after", "2s", "--backup", tmp_path / "backups", "--backup-max-age", "9d")
    options += ("--backup-every", "2s", "--backup-encrypt-to", new_key(tmp_path / "key.txt"))
    with (tmp_path / "output").open("w+") as output:
        arguments = ("run", APP, "--dir", data, "--port", 0, *options)
        process = start(arguments, (output,) * 3, APPS, {"TMPDIR": str(tmp_path)})
        try:
            wait_until(lambda: [*tmp_path.glob("backups/*.tar.age")], "a backup", output.read)
            wait_until(lambda: not left.exists(), "the leftover is removed")
            wait_slowly(lambda: "expire after 9d" in leftfold("status", data).stdout, "the status")
        finally:
            process.terminate()
            process.wait(DEADLINE_S)
    assert not [*tmp_path.glob("backups/*.tar")]


def test_erasures_are_applied_again_by_the_manual(tmp_path: Path):
    page = (ROOT / "docs/operations/forgetting.md").read_text()
    for name, text in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", page, re.DOTALL):
        (tmp_path / name).write_text(text)
    export, again = re.findall(r"^leftfold ((?:export|import) .*)$", page, re.MULTILINE)
    shutil.copy(APPS / "people.py", tmp_path)

    def type_in(line: str, port: int) -> None:
        words = [word for word in line.split() if word != "--once"]
        done = leftfold(*words, "--once", "--connect", f"127.0.0.1:{port}", cwd=tmp_path)
        assert done.returncode == 0, done.stderr

    with replica(tmp_path / "data", APP) as running, planted(f"127.0.0.1:{running.port}") as client:
        type_in(export, running.port)
        assert leftfold("backup", running.directory, tmp_path / "old.tar").returncode == 0
        erase(client)
        client.ask("registered-later", Person.erase())
        type_in(export, running.port)
    assert "gone-event" not in (tmp_path / "erasures.jsonl").read_text()
    assert leftfold("restore", tmp_path / "old.tar", tmp_path / "restored").returncode == 0

    with (
        replica(tmp_path / "restored", APP) as restored,
        BlockingClient(port=restored.port, deadline_s=DEADLINE_S) as client,
    ):
        assert client.query("gone-key", Person.read()) == "gone-field"
        type_in(again, restored.port)
        with pytest.raises(NoSuchActor):
            client.query("gone-key", Person.read())
        assert client.query("kept-key", Person.read()) == "kept-field"
        connect = "--connect", f"127.0.0.1:{restored.port}"
        refused = leftfold(*export.split(), "--once", *connect, cwd=tmp_path).stderr
        (release,) = re.findall(r"new stream or file.*`leftfold (streams --release .*)`", refused)
        assert leftfold(*shlex.split(release), *connect).returncode == 0
        type_in(export.replace("erasures.jsonl", "erasures-2.jsonl"), restored.port)
        holds = json.loads(leftfold("streams", "--json", *connect).stdout)["holds"]
        assert ["erasures-2" in name for name in holds] == [True]
    assert "gone-key" in (tmp_path / "erasures-2.jsonl").read_text()
