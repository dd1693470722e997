"""Runs visitors.mjs on a machine of its own, and reads what it has seen."""

import json
import shutil
from collections import defaultdict
from pathlib import Path

from attrs import define, field, frozen
from faults.machines import Machine, Machines

from leftfold.runtime.web.script import FOLDER

PROGRAM = Path(__file__).with_name("visitors.mjs")


@frozen
class Call:
    """A command or a query, with all of its attempts."""

    way: str
    """One of `WAYS` in visitors.mjs."""
    reference: str
    sent_s: float
    ended_s: float
    answer: object
    """None if the last attempt has failed."""
    failures: list[str]


@define
class Seen:
    """What the visitors have seen. A reader is a page or a stream."""

    calls: list[Call] = field(factory=list)
    events: dict[str, list[str]] = field(factory=lambda: defaultdict(list))
    """The references, by reader."""
    shown: dict[str, object] = field(factory=dict)
    """The last answer of each page's live query."""
    troubles: list[str] = field(factory=list)
    """The errors and the gaps that readers were told of."""
    is_finished: bool = False
    """Whether the schedule has ended, and each call has its outcome."""

    def take(self, kind: str, at_s: float, **fields) -> None:
        """Add a record of visitors.mjs."""
        match kind:
            case "call":
                self.calls.append(Call(ended_s=at_s, **fields))
            case "event":
                self.events[fields["reader"]].append(fields["reference"])
            case "shown":
                self.shown[fields["reader"]] = fields["answer"]
            case "trouble":
                self.troubles.append(f"{fields['reader']} at {at_s}: {fields['what']}")
            case "finished":
                self.is_finished = True


@define
class Visitors:
    """One for each token. Each has a page and a stream."""

    machine: Machine
    records: Path
    _seen: Seen = field(factory=Seen, init=False)
    _read_bytes: int = field(default=0, init=False)

    @classmethod
    def arrive(
        cls, world: Machines, authority: Path, ways: list[str], tokens: list[str]
    ) -> "Visitors":
        """`authority` has signed the site's certificate. They call it in each of these `ways`."""
        records = world.directory / "visits.jsonl"
        records.touch()
        readable = {"/script": FOLDER, "/visitors.mjs": PROGRAM, "/ca.pem": authority}
        readable["/node"] = Path(shutil.which("node"))  # The system's own may be older.
        node = [
            "env",
            "NODE_EXTRA_CA_CERTS=/ca.pem",
            "/node",
            "--no-warnings",
        ]
        command = [
            *node,
            "/visitors.mjs",
            "/script/leftfold.js",
            "/records",
            ",".join(ways),
            *tokens,
        ]
        return cls(world.boot("visitors", readable, {"/records": records}, command), records)

    def seen(self) -> Seen:
        """Everything up to now."""
        assert self.machine.process.poll() is None, self.machine.log.read_text()
        with self.records.open("rb") as file:
            file.seek(self._read_bytes)
            *lines, _unfinished = file.read().split(b"\n")
        for line in lines:
            self._read_bytes += len(line) + 1
            self._seen.take(**json.loads(line))
        return self._seen

    def end_schedule(self) -> None:
        """They make no further calls, but keep listening."""
        self.machine.process.stdin.write(b"\n")
