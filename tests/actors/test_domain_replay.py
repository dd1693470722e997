"""The same log gives the same outputs and state (I7), under other hash seeds and across a
snapshot."""

import os
import subprocess
import sys

import pytest
from paths import SUPPORT
from samples import domain_logs
from samples.domain_logs import PITCH, PITCH_ABSENT, fold, log_named

from leftfold.actors.protocol.slot_layout import HEADER, REPLY, SlotType, Status
from leftfold.actors.testing import slots_of

REAL = pytest.param(
    "real", marks=pytest.mark.skipif(not PITCH.exists(), reason=PITCH_ABSENT), id="real"
)
NAMES = ["exchange", "ledger", "tickets", REAL]


def digests_in_subprocess(name: str, hash_seed: int) -> str:
    """The digest of the log in a process with this hash seed."""
    result = subprocess.run(
        [sys.executable, "-m", domain_logs.__name__, name],
        cwd=SUPPORT,
        env={**os.environ, "PYTHONHASHSEED": str(hash_seed)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.long
@pytest.mark.parametrize("name", NAMES)
def test_a_log_gives_the_same_digests_under_two_hash_seeds(name: str) -> None:
    output = digests_in_subprocess(name, 1)

    assert digests_in_subprocess(name, 2) == output
    machine, egress = fold(*log_named(name))
    digests = f"{machine.digest} {machine.state_digest().hex()} {{}}\n"
    assert f"{len(egress)} {digests}" == output


@pytest.mark.later_cases_long
@pytest.mark.parametrize("name", NAMES)
def test_a_snapshot_in_the_middle_changes_nothing(name: str) -> None:
    app, log = log_named(name)
    entries = list(log)
    machine, egress = fold(app, entries)
    restored, egress_restored = fold(app, entries, restore_at=len(entries) // 2)

    assert egress_restored == egress
    assert restored.digest == machine.digest
    assert restored.state_digest() == machine.state_digest()
    assert not machine.state.quarantined


@pytest.mark.later_cases_long
@pytest.mark.parametrize("name", NAMES)
def test_the_logs_are_not_trivial(name: str) -> None:
    """They contain events and successful commands and, except for the order flows, rejections."""
    slots = slots_of(fold(*log_named(name))[1])
    types = [HEADER.unpack_from(slot)[1] for slot in slots]
    replies = [s for s, type_ in zip(slots, types, strict=True) if type_ == SlotType.REPLY]
    statuses = {REPLY.unpack_from(reply)[7] for reply in replies}

    assert types.count(SlotType.EVENT) > 500
    assert types.count(SlotType.REPLY) > 1_000
    expected = {Status.OK} if name in ("real", "exchange") else {Status.OK, Status.REJECTED}
    assert statuses == expected
