"""A replica's role (figure 4 of the paper, plus pre-vote from §9.6 of the thesis).

            times out               would win             wins
FOLLOWER ─────────────► PRE_CANDIDATE ───────► CANDIDATE ───────► LEADER
    ▲                        │                     │                │
    └────────────────────────┴─────────────────────┴────────────────┘
      on a message from a leader or a higher term, or when a leader loses quorum or is removed
"""

from enum import Enum


class Role(Enum):
    """A replica's role in its term. Learners and removed replicas always stay followers."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER = Role
"""Module-level aliases, because looking up an Enum member on its class costs 0.1 µs."""
