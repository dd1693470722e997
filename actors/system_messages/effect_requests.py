"""An operator's requests about whole classes of effects, about given-up effects, and about whether
a restored cluster may run any.

They are system requests as described in system_requests.py, which has the requests of workers.
"""

from typing import Annotated

import attrs
from msgspec import Meta

from ..limits import SECOND_NS
from ..machine_state.restores import Purpose, Restore
from ..message import Command
from .system_requests import Affected, Count, EffectRows, system_message

EFFECT_KEYS_MAX = 500
EffectKeys = Annotated[list[str], Meta(max_length=EFFECT_KEYS_MAX)]


@attrs.frozen
class EffectCount:
    """The effects of one class."""

    message_id: int
    name: str
    pending: int = 0
    """How many effects are pending, not counting any whose result only waits for its actor."""
    next_ready: str = ""
    """The key that a worker would take next, if there is one."""
    oldest_ns: int = 0
    """When the oldest pending effect was started."""
    period_ns: int = 0
    """The retry period: how long after its start an effect is given up, or 0 for never. If the
    oldest effect and a new one have different periods, this is the shorter."""
    lease_ns: int = 0
    given_up: int = 0
    """How many given-up effects are kept for a retry."""
    groups: int = 0
    """How many groups have effects that are ready."""
    pauses: int = 0
    paused: int = 0
    """How many effects the pauses hold back. With a pause of the whole class, all that are pending."""
    per_second: float = 0
    """The rate limit of the class, or 0 if it has none."""
    turn_ns: int = 0
    """When the rate limit allows another attempt. It is 0 if the rate does not explain the oldest
    effect's age: if workers stay below the rate, or if that effect has failed."""

    @property
    def backlog_s(self) -> float | None:
        """How long the pending effects take at the rate, if there is one."""
        return self.pending / self.per_second if self.per_second else None

    @property
    def outlasts_period(self) -> bool:
        """Whether some effects will be given up before the rate limit lets them start."""
        return 0 < self.period_ns / SECOND_NS < (self.backlog_s or 0)


@system_message()
class EffectCounts:
    classes: list[EffectCount]
    awaits_purpose: bool = False
    """Whether workers are offered no effects, because the cluster was restored and no operator has
    said yet whether it is a copy or a replacement (machine_state/restores.py)."""


@system_message(150, since=11)
class CountEffects(Command[EffectCounts]):
    """A query: the counts of the effects of each class."""


@system_message(151, since=11)
class ListEffectsOf(Command[EffectRows]):
    """A query: a page of the pending effects of one class, oldest first."""

    message_id: int
    skip: Count
    count: Count


@system_message(152, since=11)
class ListGivenUp(Command[EffectRows]):
    """A query: a page of the effects of one class that were given up, and are kept."""

    message_id: int
    skip: Count
    count: Count


@system_message(153, since=11)
class RetryEffects(Command[Affected]):
    """End the backoffs of these effects now."""

    keys: EffectKeys


@system_message(154, since=11)
class GiveUpEffects(Command[Affected]):
    """Allow no further attempts of these effects."""

    keys: EffectKeys


@system_message(155, since=11)
class RetryGivenUp(Command[Affected]):
    """Make these effects, which were given up, pending again."""

    keys: EffectKeys


@system_message(156, since=11)
class DiscardGivenUp(Command[Affected]):
    """Forget these effects, which were given up."""

    keys: EffectKeys


@system_message()
class RestoreState:
    restore: Restore | None


@system_message(200)
class ReadRestore(Command[RestoreState]):
    """A query: the cluster's latest restore, if any."""


@system_message(201)
class SetPurpose(Command[RestoreState]):
    """Say whether a restored cluster is a copy or a replacement. The request is known wherever the
    log marks a restore, under any cluster version."""

    purpose: Purpose
    promotes: bool = False
    """Whether a copy may become production."""
