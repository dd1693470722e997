"""Completes a replica's list of members with the lag of each, and describes their releases.

The list is a replica's reply to CONTROL_MEMBERS. Its "last" and "commit" are the indexes of the
last entry and of the last committed one. A member's "match" is the last entry that it is known to
have stored, and "applied" the last that it has applied. Either may be None.
"""

import json
from contextlib import suppress
from typing import Any

from ...runtime.errors import OperatorError
from ...runtime.protocol.release import Release
from ...runtime.protocol.slots import CONTROL_STATUS
from .admin_client import AdminClient
from .member_address import advertised

REPLY_TIMEOUT_S = 1.0


def add_lags(membership: dict[str, Any]) -> None:
    """Give each member the key `lag`: the entries that it has not stored, or the committed ones that
    it has not applied, whichever are more. None if the leader knows neither."""
    for member in membership["members"]:
        applied, match = member.get("applied"), member["match"]
        # The leader's figure can be a moment old, and it has none for a member that is replaying.
        if applied is None or applied < membership["commit"]:
            asked = _applied_by(member, membership) if member["heard"] else None
            applied = applied if asked is None else asked
        lags = [] if match is None else [membership["last"] - match]
        lags += [] if applied is None else [max(0, membership["commit"] - applied)]
        member.update(applied=applied, lag=max(lags, default=None))


def _applied_by(member: dict[str, Any], membership: dict[str, Any]) -> int | None:
    """Ask a member for the last entry that it has applied. Return None if it does not answer."""
    with (
        suppress(OperatorError),
        AdminClient(advertised(membership, member["id"]), REPLY_TIMEOUT_S) as client,
    ):
        reply = json.loads(client.control(CONTROL_STATUS).body)
        if reply["id"] == member["id"]:
            return reply["applied"]
    return None


def release_lines(members: list[dict[str, Any]]) -> list[str]:
    """Return a line for each combination of leftfold and Python among the members."""
    ids: dict[Release, list[str]] = {}
    for member in members:
        ids.setdefault(Release(member["release"], member["python"]), []).append(str(member["id"]))
    return [
        f"replica{'s' * (len(group) > 1)} {', '.join(group)}: "
        + (str(release) if release.release else "not reached, so the release is unknown")
        for release, group in ids.items()
    ]
