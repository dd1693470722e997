"""Decides when a new build of the application takes effect.

A *build* is one version of the app's code. *Logic* is the process that applies committed log
entries to the actors.

Each replica *offers* the build that it was started with. The *active* build applies the entries on
all replicas, and is recorded in the log (actors/protocol/build_record.py). Once all voters offer
the same build, the leader proposes an UPGRADE entry for it. New code therefore takes effect at the
same entry everywhere, after the last voter has been restarted with it.

The leader does not re-propose a build that an operator rolled back or aborted, or that logic has
refused. The replicas first prepare their state for it (preparations.py). There is one exception: if
the voters offer a new build before a leader has served, the first entry of its term activates that
build without preparation.

The logic process examines the offered build's code (*screening*), and may object to it. The leader
then logs a refusal instead of the build. Screening needs the active build, so at the start of a
term, a build that has to be screened waits until the log is applied.

In this file, `rules` is a *cluster version*: the number that fixes leftfold's own replicated
behavior. Each build is activated under one.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any

from attrs import define, evolve, field

from ...actors.protocol.build_parts import PART_BYTES_MAX, split_build
from ...actors.protocol.build_record import BuildRecord, entropy_bytes_under, refusing
from ...actors.protocol.rules import OLDEST_LIVE
from ...raft import Raft
from ..protocol.build_names import Build
from ..protocol.build_offer import BuildOffer
from ..protocol.build_slots import ActiveBuild

DIFFERENT_NS = 10_000_000_000
"""How long the voters may offer different builds before the leader reports it; enough for a rolling
restart."""


@define(eq=False)
class Upgrades:
    """The builds that the replicas offer, and the active one."""

    raft: Raft
    offered: BuildRecord
    """The build that this replica offers."""
    offers: Mapping[int, BuildOffer]
    """The build that each linked replica offers (peer_messages.py)."""
    report: Callable[[dict[str, Any]], None]
    part_bytes: int = field(default=PART_BYTES_MAX, kw_only=True)
    """How much of the sources fits into one entry."""
    random_bytes: Callable[[int], bytes] = field(default=os.urandom, kw_only=True)
    history_id: bytes = field(default=b"", kw_only=True)
    """The random id that this replica proposes for the log's history. It counts only if the log has
    no id yet."""
    is_restored: bool = field(default=False, kw_only=True)
    """Whether this is the first start of a directory that was restored from a backup. At that
    start, logic objects to code other than the log's."""
    active: ActiveBuild = field(factory=ActiveBuild, init=False)
    """The active build, as last reported by logic."""
    proposed: int = field(default=0, init=False)
    """The last entry of this leader that may change the build: an UPGRADE, or the start of its term.
    Until logic has applied it, `active` may be out of date."""
    awaits_screening: bool = field(default=False, init=False)
    """Whether this term's first entry has left out the offered build, because logic must screen it
    first."""
    _different_since_ns: int = field(default=0, init=False)
    _is_reported: bool = field(default=False, init=False)

    def record(self, rules: int) -> bytes:
        """Return the body of an entry that activates the offered build under the cluster version
        `rules`."""
        return self.entry_for(evolve(self.offered, rules=rules))

    def entry_for(self, record: BuildRecord) -> bytes:
        """Return the body of an entry that activates a build. It adds the id of the log's history,
        and fresh random bytes for the app, to the build's record."""
        entropy = self.random_bytes(entropy_bytes_under(record.rules)) if self.history_id else b""
        return evolve(record, history_id=self.history_id, entropy=entropy).encode()

    def split(self, body: bytes) -> tuple[list[bytes], bytes]:
        """Split a body that may be too large for one entry. Return the bodies of the BUILD_PART
        entries, and the body of the final entry that follows them."""
        return split_build(body, self.part_bytes)

    def offers_of_voters(self) -> dict[int, BuildOffer]:
        """Return what each voter offers, including this one; empty for a voter that is
        unreachable."""
        offered = self.offered
        own = BuildOffer(Build.read(offered.names), offered.rules, bool(offered.sources))
        known = {**self.offers, self.raft.id: own}
        return {id: known.get(id, BuildOffer()) for id in sorted(self.raft.membership.electors)}

    @property
    def is_settled(self) -> bool:
        """Whether `active` is up to date."""
        return self.proposed <= self.raft.applied_index

    def at_term_start(self, *, is_alone: bool) -> bytes | None:
        """Return the body for the first entry of a term if that entry should activate the offered
        build, and otherwise None."""
        rules = self.common_version()
        if rules is None:
            return None
        return self.record(rules) if is_alone or self._is_wanted(rules) else None

    def _is_wanted(self, rules: int) -> bool:
        """Return whether the offered build, its data files or a newer cluster version needs
        activating."""
        current = self.active
        # The offered build was rolled back, aborted or refused, so it is not proposed again.
        if self.offered.is_called(current.withdrawn) or self.offered.is_called(current.refused):
            return False
        active, offered = Build.read(current.names), Build.read(self.offered.names)
        # New data files count only once all voters offer the same ones.
        data_of_voters = {offer.build.data for offer in self.offers_of_voters().values()}
        has_new_data = data_of_voters == {offered.data} and offered.data != active.data
        has_new_code = not active.strictly_matches(offered)
        return has_new_code or has_new_data or rules > current.rules

    def due(self, now_ns: int) -> bytes | None:
        """Return the body of the UPGRADE entry that the leader has to propose now, or None."""
        if not self.is_settled:
            return None
        rules = self.common_version()
        if rules is None:
            self._report_differences(now_ns)
            return None
        self._different_since_ns, self._is_reported = 0, False
        return self.record(rules) if self._is_wanted(rules) else None

    def noting_failure(self, failure: str = "") -> bytes | None:
        """Return the body of an UPGRADE entry that refuses the offered build.

        The reason is logic's objection to the build, or else the `failure` of its preparation.
        Returns None if there is no reason, or if the voters do not all offer this build.
        """
        failure = self.active.objection or failure
        if failure and self.common_version() is not None:
            return refusing(self.offered.names, failure)
        return None

    def refusal(self, *, back: bool) -> str:
        """Return why an operator cannot change the build now; empty if the change is allowed.
        `back` asks for a rollback to the previous build, instead of a switch to the offered one."""
        if not self.is_settled:
            return "Another build may be taking effect just now: try again in a moment."
        if back and not self.active.has_previous and self.active.withdrawn:
            return (
                f"Build {self.active.withdrawn} has already been rolled back, or was never "
                "activated, and --back goes no further: for an even earlier build, start all "
                "replicas with its code."
            )
        if back and not self.active.has_previous:
            return (
                "The log does not have the sources of an earlier build: start all replicas with "
                "the old code."
            )
        if back and self.active.previous_rules < OLDEST_LIVE:
            return (
                f"A rollback would return to cluster version {self.active.previous_rules}, and "
                f"this leftfold serves only version {OLDEST_LIVE} or later: start all replicas "
                "with the old code."
            )
        if back:
            return self.active.no_way_back  # Logic's reason against a rollback, if it has one.
        if self.common_version() is None:
            return f"The voters do not offer the same build: {self.differences()}."
        if self.active.objection:
            return f"The new build is refused: {self.active.objection}."
        return ""

    def refusal_to_drop(self, classes: Any, *, back: bool) -> str:
        """Return why a request cannot drop the actors of these classes; empty if it can try.
        `classes` comes unchecked from the operator's request."""
        are_names = classes.__class__ is list and all(
            isinstance(name, str) and name.isprintable() for name in classes
        )
        if not (back and are_names):
            return "Only a rollback can drop actors, and it needs the names of their classes."
        return ""

    def now(self) -> bytes:
        """Return the body of an UPGRADE entry with the offered build, which all voters offer, for
        `leftfold upgrade --now`."""
        return self.record(self.common_version() or self.offered.rules)

    def common_version(self) -> int | None:
        """Return the newest cluster version that all voters support, or None unless they all offer
        the same build."""
        offers, own = self.offers_of_voters(), Build.read(self.offered.names)
        if not all(offer.build.strictly_matches(own) for offer in offers.values()):
            return None
        return min(offer.rules for offer in offers.values())

    def _report_differences(self, now_ns: int) -> None:
        """Report once if voters keep offering a build other than the active one."""
        offers = self.offers_of_voters().values()
        builds = [offer.build for offer in offers if offer.build]
        current = Build.read(self.active.names) or builds[0]
        if all(build.strictly_matches(current) for build in builds):
            # The voters disagree only because one of them is unreachable.
            self._different_since_ns = 0
        elif not self._different_since_ns:
            self._different_since_ns = now_ns
        elif not self._is_reported and now_ns - self._different_since_ns >= DIFFERENT_NS:
            self._is_reported = True
            others = [build for build in builds if not build.strictly_matches(current)]
            withdrawn = self.active.withdrawn
            if all(withdrawn in build.names for build in others):
                fate = f"is active, and {withdrawn} was rolled back or not activated"
            else:
                fate = "stays active until all voters are started with the same new one"
            self.report({"notice": f"Build {current} of the app {fate}: {self.differences()}."})

    def differences(self) -> str:
        """Describe the build that each voter offers."""
        offers = self.offers_of_voters()
        descriptions: list[str] = []
        for id, offer in offers.items():
            state = f"has build {offer.build}" if offer.build else "is unreachable"
            descriptions.append(f"replica {id} {state}")
        return ", ".join(descriptions)
