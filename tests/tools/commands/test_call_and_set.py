"""`leftfold call` and `leftfold set` against a replica with tokens, and clients that name callers."""

import asyncio
import hashlib
import json

import pytest
from apps.clinic import Overdrawn, Patient, owner_of
from paths import APPS
from processes.command import leftfold
from processes.replica import replica, wait_until

from leftfold import BlockingClient, Client, Forbidden
from leftfold.runtime.replica.token_file import ROLES, read_token_file
from leftfold.tools import cli
from leftfold.tools.replicas.operator_client import OperatorClient

pytestmark = pytest.mark.campaign


@pytest.fixture(scope="module")
def clinic(tmp_path_factory):
    folder = tmp_path_factory.mktemp("clinic")
    file = folder / "tokens"
    file.write_text("".join(f"name=my-{role} role={role} token={role}!\n" for role in ROLES))
    tokens = {"token_file": str(file), "file_tokens": read_token_file(file)}
    with replica(folder / "data", "clinic:app", **tokens) as running:
        yield running


def run(clinic, *words, role="operator", typed=""):
    options = {"typed": typed, "variables": {"LEFTFOLD_TOKEN": f"{role}!"}, "cwd": "/"}
    return leftfold(*words, "--connect", f"127.0.0.1:{clinic.port}", **options)


def test_call_needs_no_copy_of_the_app_and_no_more_than_a_clients_token(clinic):
    def call(*words, role="client"):
        done = run(clinic, "call", *words, role=role)
        return done.returncode, (done.stdout + done.stderr).strip()

    assert call("Patient", "bo", "deposit", "cents=100") == (0, "100")
    assert call("Patient", "bo", "balance", role="read") == (0, "100")
    assert call("Patient", "bo", "withdraw", "101") == (
        1,
        'leftfold: Rejected: not enough [Overdrawn {"missing":1}]',
    )
    for words in (["deposit"], ["deposit", "cents=1"]):
        missing = "leftfold: the key is missing: write Patient KEY deposit."
        assert call("Patient", *words) == (1, missing)
    assert "NAME=VALUE, without dashes" in call("Patient", "bo", "deposit", "--cents", "1")[1]
    assert "internal  waive() -> None | str" in call("Patient")[1]
    assert json.loads(call("--json")[1])[-1]["name"] == "owner_of"
    assert "--reason" in call("Patient", "bo", "waive")[1]
    assert "has the role client" in call("Patient", "bo", "waive", "--reason", "why")[1]
    assert "has the role client" in call("Patient", "bo", "secret", "--caller", "bo")[1]
    assert call("Patient", "bo", "secret", "--caller", "bo", role="gateway") == (0, '"bo: 100"')


def test_call_runs_validators_itself_and_says_how_to_find_the_app(tmp_path):
    def sign_up(password, *options, cwd=APPS):
        form = json.dumps({"password": password, "at": "2026-12-24T18:00+01:00"})
        return leftfold("call", "User", "ann", "sign_up", form, *options, cwd=cwd)

    with replica(tmp_path / "data", "signups:app") as running:
        stored, at = json.loads(sign_up("open sesame", "--dir", running.directory).stdout)
        salt, digest = stored.split(":")
        assert digest == hashlib.sha256(bytes.fromhex(salt) + b"open sesame").hexdigest()
        assert at == "2026-12-24T18:00:00+01:00"

        connect = f"--connect=127.0.0.1:{running.port}"
        assert "too short" in sign_up("sesame", connect, "--app=signups:app").stderr
        assert "name the app, as in --app" in sign_up("open sesame", connect, cwd="/").stderr
        assert "has no User.sign_up" in sign_up("open sesame", connect, "--app=clinic:app").stderr
        assert "in the app's directory" in sign_up("open sesame", connect, "--app=no:app").stderr


@pytest.mark.later_cases_long
@pytest.mark.parametrize("length", [100_000, 8_000_000])
def test_call_shows_an_answer_of_any_size_that_a_query_may_have(clinic, length):
    run(clinic, "call", "Patient", "wordy", "deposit", "1")
    done = run(clinic, "call", "Patient", "wordy", "lines", length, role="read")
    assert json.loads(done.stdout) == "a\n" * (length // 2)  # Its JSON is half as long again.


@pytest.mark.long
def test_set_asks_first_and_every_record_shows_who_and_why(clinic):
    run(clinic, "call", "Patient", "al", "deposit", "100")
    words = "set", "Patient", "al", "cents=500", "--reason", "refund 4711"
    assert "has the role gateway" in run(clinic, *words, "--yes", role="gateway").stderr
    for typed, advice in (("n\n", "changed.\n"), ("", "pass --yes.\n")):
        declined = run(clinic, *words, typed=typed)
        assert declined.returncode == 1 and declined.stderr.endswith(advice)
    assert run(clinic, *words, typed="y\n").stdout == "Patient al\n  cents: 100 -> 500\nSet.\n"
    assert run(clinic, "call", "Patient", "al", "waive", "--reason", "goodwill").stdout == "null\n"
    assert run(clinic, "call", "Patient", "al", "balance").stdout == "500\n"

    lines = map(json.loads, leftfold("log", clinic.directory).stdout.splitlines())
    corrected, waived = (line for line in lines if "operator" in line and line["key"] == "al")
    assert (corrected["actor"], corrected["key"]) == ("Patient", "al")
    assert (corrected["message"], corrected["fields"]) == ("set", {"cents": 500})
    assert corrected["operator"]["reason"] == "refund 4711" and "@" in corrected["operator"]["by"]
    assert (waived["key"], waived["operator"]["reason"]) == ("al", "goodwill")

    statement = "select actor, key, fields, status, result->>'reason' as why from commands"
    done = leftfold(
        "sql",
        f"{statement} where via = 'operator' and key = 'al'",
        "-d",
        clinic.directory,
        "--json",
    )
    assert [[*row.values()] for row in json.loads(done.stdout)] == [
        ["Patient", "al", {"cents": 500}, "OK", "refund 4711"],
        ["Patient", "al", {}, "OK", "goodwill"],
    ]

    audit = clinic.directory / "audit.jsonl"
    wait_until(lambda: "goodwill" in audit.read_text(), "both are audited")
    records = [json.loads(line) for line in audit.read_text().splitlines()]
    by = corrected["operator"]["by"]
    assert [(each["token"], each["request"]) for each in records if by in each["request"]][-2:] == [
        ("my-operator", f"set Patient by {by}: refund 4711"),
        ("my-operator", f"call Patient.waive by {by}: goodwill"),
    ]


@pytest.mark.long
def test_an_operator_starts_a_job_over_a_class(clinic):
    for key in ("ed", "fi"):
        run(clinic, "call", "Patient", key, "deposit", "1")
        run(clinic, "set", "Patient", key, "bills.b={}", "--reason", "a bill", "--yes")
    words = "call", "Patient", "waive", "--each", "--reason", "amnesty"
    assert "has the role client" in run(clinic, *words, role="client").stderr
    started = run(clinic, *words).stdout
    id = started.removeprefix("Started job ").partition(":")[0]
    assert started == f"Started job {id}: `leftfold jobs --wait {id}` follows it.\n"
    assert run(clinic, "jobs", "--wait", id).returncode == 0
    bills = lambda: json.loads(run(clinic, "state", "Patient", "fi").stdout)["state"]["bills"]
    wait_until(lambda: bills() == {}, "the job has run")
    audit = clinic.directory / "audit.jsonl"
    wait_until(lambda: '"job Patient.waive by ' in audit.read_text(), "it is audited")


@pytest.mark.long
def test_one_client_acts_for_many_users_if_its_token_may(clinic):
    with BlockingClient(port=clinic.port, token="gateway!") as client:
        for name in ("cy", "di"):
            assert client.at(Patient, name, caller=name).rename("x") == name
            assert client.query(name, Patient.secret(), caller=name) == f"{name}: 0"
        mixed = client.ask_many([(key, Patient.rename("y")) for key in ("cy", "di")], caller="cy")
        assert mixed[0] == "cy" and isinstance(mixed[1], Forbidden)
        with pytest.raises(Overdrawn):
            client.ask("cy", Patient.withdraw(1), caller="cy")
        with pytest.raises(Forbidden):
            client.ask("cy", Patient.rename("the session has no caller"))

    async def ask_as(token):
        async with Client(port=clinic.port, token=token) as client:
            calls = [client.ask(name, Patient.rename("z"), caller=name) for name in ("cy", "di")]
            calls.append(client.query("cy", Patient.secret(), caller="cy"))
            return await asyncio.gather(*calls, return_exceptions=True)

    assert asyncio.run(ask_as("gateway!")) == ["cy", "di", "cy: 0"]
    assert {*map(type, asyncio.run(ask_as("client!")))} == {Forbidden}

    statement = "select distinct caller from commands where key = 'di' and status = 'OK'"
    done = leftfold("sql", statement, "-d", clinic.directory, "--json")
    assert json.loads(done.stdout) == [{"caller": "di"}]


def test_call_uses_the_replicas_token_file_and_names_the_option_for_a_caller(clinic, monkeypatch):
    words = "call", "Patient", "eve", "rename", "x", "--dir", clinic.directory
    monkeypatch.delenv("LEFTFOLD_TOKEN", raising=False)

    assert "--caller NAME" in leftfold(*words).stderr
    assert leftfold(*words, "--caller", "eve").returncode == 0


@pytest.mark.long
def test_a_preview_may_be_larger_than_a_slot(clinic):
    count = 600
    with BlockingClient(port=clinic.port, token="client!") as client:
        client.ask_many([("jo", Patient.deposit(1, "x" * 2_000))] * count)
    removals = [word for at in range(count) for word in ("--remove", f"notes[{at}]")]
    done = run(clinic, "set", "Patient", "jo", *removals, "--reason", "spam", typed="n\n")
    assert done.stdout.count("-> (removed)") == count, done.stderr


def test_set_fails_if_a_hook_would_replace_the_value(clinic):
    run(clinic, "call", "Patient", "hal", "deposit", "1")
    words = "set", "Patient", "hal", "--reason", "a bill", "--yes"
    assert not run(clinic, *words, 'bills.b={"cents": 5}').stderr
    done = run(clinic, *words, "bills.b.total=9")
    assert done.returncode == 1 and "would change total from 9 to 5" in done.stderr
    assert ".py:" not in done.stderr, "no line of the app has written it"
    assert not run(clinic, *words, "bills.b.cents=9", "bills.b.total=9").stderr


@pytest.mark.parametrize(("step", "is_sent"), [("prepare", False), ("print_reply", True)])
def test_ctrl_c_says_whether_the_command_may_have_run(clinic, step, is_sent, monkeypatch, capsys):
    def interrupt(*arguments, **options):
        raise KeyboardInterrupt

    monkeypatch.setenv("LEFTFOLD_TOKEN", "client!")
    monkeypatch.setattr(OperatorClient, step, interrupt)
    words = ["call", "Patient", "hasty", "deposit", "1", "--dir", str(clinic.directory)]
    clinic.wait_for("ready")
    assert cli.call(words) == cli.EXIT_INTERRUPTED
    assert ("may have run" in capsys.readouterr().err) == is_sent


def test_a_function_can_be_queried_with_its_position(clinic):
    with BlockingClient(port=clinic.port, token="read!") as client:
        owners, position = client.query_with_position(owner_of("nobody"))
    assert owners == [] and position[0] > 0
