"""Old data does not take two releases at once, if their conversions would swap places."""

import json

import pytest
from processes.command import leftfold
from processes.replica import replica

IN_CENTS = """
from leftfold import Actor, App, Fields, command, migration, upcast

class Wallet(Actor[str]):
    balance: int = 0

    @command
    def top_up(self) -> None:
        self.balance += 300

app = App(actors=[Wallet])
"""
BONUS = """@migration
def grant_bonus() -> None:
    for wallet in Wallet.all():
        wallet.balance += 100

"""
UPCASTER = """    @upcast(from_version=0)
    @staticmethod
    def to_mills(fields: Fields) -> Fields:
        return {"balance": 10 * fields["balance"]}

"""
WITH_BONUS = IN_CENTS.replace("app = ", f"{BONUS}app = ")
IN_MILLS = WITH_BONUS.replace("[str])", "[str], version=1)").replace(
    "    @command", f"{UPCASTER}    @command"
)


@pytest.mark.campaign
def test_the_replica_refuses_until_it_has_taken_the_release_between(tmp_path):
    for name, source in ("cents", IN_CENTS), ("bonus", WITH_BONUS), ("mills", IN_MILLS):
        (tmp_path / name).mkdir()
        (tmp_path / name / "wallets.py").write_text(source)
        frozen = leftfold(
            "schema", "freeze", "wallets:app", "--file", "../schema.json", cwd=tmp_path / name
        )
        assert frozen.returncode == 0, frozen.stdout + frozen.stderr
    (tmp_path / "schema.json").rename(tmp_path / "mills/schema.json")

    def serve(name, *command):
        with replica(
            tmp_path / "data", "wallets:app", app_directory=str(tmp_path / name)
        ) as running:
            done = leftfold(*command, "--connect", f"127.0.0.1:{running.port}")
            assert done.returncode == 0, done.stderr
            return done.stdout, running.output()

    def balance_with(name):
        state, output = serve(name, "state", "Wallet", "a")
        return json.loads(state)["state"]["balance"], output

    serve("cents", "call", "Wallet", "a", "top_up")
    check = leftfold(
        "upgrade", "--check", "wallets:app", "--dir", "../data", cwd=tmp_path / "mills"
    )
    balance, output = balance_with("mills")

    reason = "Wallet.to_mills would run before grant_bonus, which comes from an earlier release"
    assert check.returncode == 1 and f"error: {reason}" in check.stdout
    assert balance == 300 and reason in output
    assert balance_with("bonus")[0] == 400
    assert balance_with("mills")[0] == 4_000
