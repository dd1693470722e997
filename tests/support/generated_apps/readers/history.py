"""The commands that read a log: log, state, trace, replay, diff and upgrade --check."""

import re
from pathlib import Path

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.journal.kept_files import KeptState, create_kept, list_kept
from leftfold.runtime.protocol.kept_slots import AppRelease
from leftfold.tools.history.log_reader import open_history

from ..app_source import app_source
from ..findings import Wrong, expect, pair_in_any_order
from ..formats import MESSAGES, STATE, parse_json
from ..programs import leftfold
from ..values import source
from ..web_clients import key_text
from .registry import compare_runs, reader, some_step

EXIT_DIFFERENT = 3


def _replayed(*arguments, codes=(0,)):
    """The JSON of a command whose replay must give what was acknowledged."""
    output = leftfold(*arguments, codes=codes)
    if "different results than clients received" in output.stderr:
        raise Wrong("it says that the replay differs", output.stderr)
    return parse_json(output.stdout)


def _log_lines(world):
    """The app's commands in the log."""
    text = leftfold("log", world.directory).stdout
    lines = [parse_json(line) for line in text.split("\n") if line]
    lines = [line for line in lines if line["index"] >= world.first_index]
    return [line for line in lines if line["kind"] == "command" and line.get("actor") != "leftfold"]


def _logged_runs(world):
    """A repeat is in the log too. What runs when a user has left is not, like a timer."""
    copies = {"idempotency_key": 2, "on_leave": 0}

    def count(run):
        is_sent_once = run.via == "idempotency_key" and not run.has_reached_handler
        return 1 if is_sent_once else copies.get(run.via, 1)

    return [run for run in world.runs if run.is_command for _ in range(count(run))]


def _check_command(model, run, line):
    run.type.check(run.message, line.get("fields", line), MESSAGES)
    if run.actor is not None:
        actor = model.versions[run.version][run.actor]
        expect("actor", line["actor"], actor.name)
        actor.key.check(run.key, line["key"], STATE)


@reader("log", "log", in_process=0.15, replicas=1)
def _log(world):
    check = lambda run, line: _check_command(world.model, run, line)
    compare_runs(world, _logged_runs(world), _log_lines(world), lambda x: x["message"], check)


@reader("log stat", "log", in_process=0.02, replicas=0.2)
def _log_stat(world):
    text = leftfold("log", "stat", world.directory).stdout
    parse_json(leftfold("log", "stat", world.directory, "--json").stdout)
    expect("size of the output", bool(text), True)


@reader("trace", "trace", in_process=0.06, replicas=0.4)
def _trace(world):
    pairs = []
    runs, lines = _logged_runs(world), _log_lines(world)
    compare_runs(world, runs, lines, lambda line: line["message"], lambda *pair: pairs.append(pair))
    if not (pairs := [(run, line) for run, line in pairs if run.via == "client"]):
        return
    run, line = world.rng.choice(pairs)
    arguments = "trace", world.directory, line["session"], line["request"]
    if run.type.name not in (text := leftfold(*arguments).stdout):
        raise Wrong("the text does not name the command", text)
    report = _replayed(*arguments, "--json")
    _check_command(world.model, run, report["command"])
    reply = report["reply"]
    expect("status", reply["status"], run.status)
    if run.status == "OK":
        run.reply_type.check(run.reply, reply.get("fields", reply.get("value")), MESSAGES)


def _check_actor(model, version, name, values, shown):
    actor = model.versions[version][name[0]]
    expect("actor", (shown["actor"], shown["quarantine"]), (actor.name, None))
    actor.key.check(name[1], shown["key"], STATE)
    type_, state = model.record(name[0], values, version)
    type_.check(state, shown["state"], STATE)


def _show_state(world, version, state, *options):
    """An argument of a program cannot hold NUL."""
    if names := [name for name in state if "\0" not in key_text(name[1])]:
        name = world.rng.choice(names)
        arguments = "--", world.model.versions[version][name[0]].name, key_text(name[1])
        shown = _replayed("state", "--dir", world.directory, *options, *arguments)
        _check_actor(world.model, version, name, state[name], shown)


@reader("state", "state", in_process=0.04, replicas=1)
def _state(world):
    _show_state(world, world.model.version, world.model.state)


@reader("state --at", "state", in_process=0.06, replicas=0.2)
def _past_state(world):
    index, version, state = some_step(world)
    _show_state(world, version, state, "--at", index)


@reader("replay", "replay", in_process=0.15, replicas=0.5)
def _replay(world):
    model = world.model
    index, version, state = some_step(world)
    shown = _replayed("replay", world.directory, "--to", index, "--json")["actors"]
    for number, actor in enumerate(model.versions[version]):
        names = [name for name in state if name[0] == number]
        expect("number of actors", len(shown[actor.name]), len(names))
        for name, described in zip(names, shown[actor.name], strict=True):
            with world.checking():
                _check_actor(model, version, name, state[name], described)


@reader("replay --profile", "replay", in_process=0.03, replicas=0.1)
def _profile(world):
    for line in _log_lines(world)[-1:]:
        arguments = "replay", world.directory, "--to", line["index"], "--json"
        profiled = _replayed(*arguments, "--profile")
        expect("digest", profiled["state_digest"], _replayed(*arguments)["state_digest"])


@reader("replay --invariants", "replay", in_process=0.05, replicas=0.2)
def _broken_invariant(world):
    if world.first_step:
        return
    model = world.model
    broken = [step for step, (_, state) in enumerate(model.history) if not model.is_sound(state)]
    output = leftfold("replay", world.directory, "--invariants", codes=(0,) if broken else (1,))
    if broken:
        index = int(re.search(r"^position +(\d+)", output.stdout, re.MULTILINE)[1])
        step = next(step for step, last in enumerate(world.indexes) if index <= last)
        expect("step", step, broken[0])


def _as_compared(field, value):
    """Two diaries with the same source may differ in what they have read and drawn."""
    return repr(value) if field.type.kind == "diary" else source(value)


def _check_differences(model, version, states, report):
    """`report` compares two states, as `a` and `b`."""
    actors, expected = model.versions[version], []
    for name in states[0] | states[1]:
        actor, sides = actors[name[0]], [state.get(name) for state in states]
        if None in sides:
            records = [values and actor.state.of(*values) for values in sides]
            expected.append((actor, name[1], "", actor.state, records))
            continue
        for field, *values in zip(actor.all_fields, *sides, strict=True):
            if _as_compared(field, values[0]) != _as_compared(field, values[1]):
                expected.append((actor, name[1], field.name, field.type, values))
    expect(
        "number of actors", report["different_actors"], len({(e[0].name, e[1]) for e in expected})
    )
    by_field = {}
    for row in report["differences"]:
        by_field.setdefault(
            (row["actor"], repr(row["key"]), re.match(r"\w*", row["field"])[0]), row
        )

    def check(difference, row):
        actor, key, name, type_, values = difference
        expect("field", (row["actor"], re.match(r"\w*", row["field"])[0]), (actor.name, name))
        actor.key.check(key, row["key"], STATE)
        if row["field"] == name:  # Otherwise it names a part of the value.
            for value, shown in zip(values, (row["a"], row["b"]), strict=True):
                if name or value is not None:
                    type_.check(value, shown, STATE)

    pair_in_any_order("fields that differ", expected, [*by_field.values()], check)


@reader("diff", "diff", in_process=0.05, replicas=0.25)
def _diff(world):
    model = world.model
    index, version, state = some_step(world)
    last = max(step for step, (active, _) in enumerate(model.history) if active == version)
    arguments = "diff", world.directory, "--from", index, "--to", world.indexes[last]
    if world.case.mode == "in-process":
        leftfold(*arguments, codes=(0, EXIT_DIFFERENT))
    report = _replayed(*arguments, "--json", codes=(0, EXIT_DIFFERENT))["state"]
    _check_differences(model, version, (state, model.history[last][1]), report)
    if model.version:
        _check_kept_state(world)


def _check_kept_state(world):
    """The tools show the state from before the upgrade, and what it has done to the actors."""
    model, directory = world.model, world.directory
    if world.case.mode == "in-process":  # There is no journal process to keep it.
        entries = (entry for entry, _ in open_history(directory).build_entries())
        *_, entry = (entry for entry in entries if entry.kind == EntryKind.UPGRADE)
        kept = KeptState(AppRelease(entry.index, entry.time_ns, "upgraded", 0), entry.time_ns)
        create_kept(directory, kept, [*directory.glob("journal/*.log")])
    if not list_kept(directory):
        return
    version, state = [each for each in model.history if each[0] < model.version][-1]
    _show_state(world, version, state, "--before", "last")
    report = _replayed("diff", directory, "--release", "last", "--json", codes=(0, EXIT_DIFFERENT))
    for row in report["changes"]:
        expect("a deletion", row["change"] == "deleted", False)
        for example in row["examples"]:
            expect("an example that differs", repr(example["a"]) != repr(example["b"]), True)


@reader("upgrade --check", "upgrade", in_process=0.03, replicas=0.2)
def _check_same_app(world):
    arguments = "upgrade", "--check", world.app_name, "--dir", world.directory, "--json"
    report = _replayed(*arguments, codes=(0, 1))
    expect("refusal", report["refused"], None)
    expect("answers that would differ", report["answers"], [])
    if world.model.version == 0:  # Otherwise an upcaster has run at another point of the log.
        expect("verdict", report["passes"] or report, True)


@reader("upgrade --check of other code", "upgrade", in_process=0.02, replicas=0.1)
def _check_other_app(world):
    model = world.model
    Path("closed.py").write_text(app_source(world.case, model.version, rejects_all=True))
    arguments = "upgrade", "--check", "closed:app", "--dir", world.directory
    if world.case.mode == "in-process":
        leftfold(*arguments, codes=(0, 1))
    report = _replayed(*arguments, "--json", codes=(0, 1))
    expect("refusal", report["refused"], None)
    if model.version == 0 and not world.first_step:
        _check_differences(model, 0, (model.state, {}), report["state"])
