"""The commands with which an operator sees what has failed or is waiting, and the schema."""

from ..findings import Wrong, expect
from ..formats import parse_json
from ..programs import leftfold, wait_until
from ..routes import ANSWER, later_type, roster
from .registry import reader


@reader("status", "status", replicas=1)
def _status(world):
    model = world.model
    failed = sum(run.status == "FAILED" for run in model.runs[world.runs_before_start :])

    def is_reported():
        world.near.check()
        report = world.near.status()["failures"] or {"counts": {}, "parked": 0}
        kept = report["parked"], report.get("dropped", {}).get("kept", 0)
        is_counted = sum(report["counts"].values()) >= failed
        return is_counted and kept == (len(model.parked), len(model.dropped))

    wait_until("the failures are reported", is_reported, world.near.program.text)
    leftfold("status", world.directory, "--verbose")


def _check_waiting(world, command, calls, column, member=None):
    """Both commands name the message and the actor of each."""
    text = world.ask_cluster(command).stdout
    rows = parse_json(world.ask_cluster(command, "--json").stdout).get(member or command, [])
    rows = [row for row in rows if row.get("phase") != "finished"]
    expected = []
    for call in calls:
        actor = world.model.actors[call.actor]
        message = later_type(actor, actor.fields[call.field], call.route).name
        expected.append((message, f"{actor.name} {call.key!r}"))
        if message not in text:
            raise Wrong("the text does not name the message", text)
    expect("list", sorted((row[column], row["actor"]) for row in rows), sorted(expected))


@reader("parked", "parked", replicas=1)
def _parked(world):
    _check_waiting(world, "parked", world.model.parked, "message")
    _check_waiting(world, "parked", world.model.dropped, "message", "dropped")
    _check_waiting(world, "parked", world.model.dropped_timers, "message", "dropped_timers")


@reader("jobs", "jobs", replicas=1)
def _jobs(world):
    listed = parse_json(world.ask_cluster("jobs", "--json", "--limit", "1000").stdout)["jobs"]
    rows = sorted(listed, key=lambda row: row["id"])
    expected = []
    for call, *counts in world.model.jobs:
        actor = world.model.actors[call.actor]
        name = later_type(actor, actor.fields[call.field], call.route).name
        if call.route == "roll_call":
            first, *others = roster(world.model.versions[0])
            name = world.model.actors[first].message_name(ANSWER) + " and 1 more" * len(others)
        expected.append([name, *counts])
    columns = "command", "done", "rejected", "failed"
    expect("list", [[row[column] for column in columns] for row in rows], expected)
    for row, (_, _, rejected, failed) in zip(rows, expected, strict=True):
        expect("completeness", row["is_complete"], not rejected and not failed)
        expect("debt", row["is_debt"], failed > 0)
        if not row["is_complete"]:
            answer = world.ask_cluster("jobs", "--json", "--missed", str(row["id"])).stdout
            actors = {each["actor"] for each in parse_json(answer)["missed"]}
            expect("missed actors", len(actors), rejected + failed)
    world.ask_cluster("jobs")


@reader("effects", "effects", replicas=1)
def _effects(world):
    _check_waiting(world, "effects", world.model.waiting, "effect")
    _check_waiting(world, "effects", world.model.given_up, "effect", "given_up")


@reader("dead-letters", "dead-letters", replicas=1)
def _dead_letters(world):
    failed = [run for run in world.model.runs if run.via == "import" and run.status != "OK"]
    if failed:
        lines = world.ask_cluster("dead-letters", "--json").stdout.rstrip("\n").split("\n")
        expect("number of dead letters", len([*map(parse_json, lines)]), len(failed))
        for run in failed:  # They are listed by source, and each table is a source of its own.
            name = run.type.name.encode("unicode_escape").decode().partition("\\")[0]
            if not any(name in line for line in lines):
                raise Wrong("a dead letter lacks its message", "\n".join(lines))


@reader("schema", "schema", in_process=0.05)
def _schema(world):
    leftfold("schema", "freeze", "first:app", "--file", "schema.json")
    leftfold("schema", "check", world.app_name, "--file", "schema.json")
    text = leftfold("schema", "show", world.app_name).stdout
    expect("actors left out", [a.name for a in world.model.actors if a.name not in text], [])
