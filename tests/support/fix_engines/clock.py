"""At the end of its day the FX venue logs everybody out, and replicas have only the real clock."""

import time
from datetime import UTC, datetime, timedelta

from leftfold.actors.fx.terms import HOURS

TEST_DURATION = timedelta(minutes=2)


def wait_s(now: datetime) -> float:
    """How long it is until the venue is open for the whole of a test."""
    return max((HOURS.day(now + TEST_DURATION + HOURS.margin).first_logon - now).total_seconds(), 0)


def wait_for_open_venue() -> None:
    while seconds := wait_s(datetime.now(UTC)):
        time.sleep(seconds)
