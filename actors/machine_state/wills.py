"""Wills: commands that run once, when the user who left them is no longer connected.

Web servers report at intervals who is connected, and each report moves the owner's deadline.
Deadlines are on the session clock, which pauses during an election and while the cluster is
stopped, so neither counts as leaving.

A will runs only after every request that reached the leader before its deadline. During an
overload, those requests may include the owner's last commands, or a report that would move the
deadline.

A will is *admitted* if its guard accepted the user when the will was set. It then runs without that
guard, even if the user has lost access meanwhile.

The *owner* of a will is a user or one of a user's pages, and its *caller* is that user's name. If
several pages of one user have the same will, it runs only when the last of them leaves. A `Bequest`
is what makes two wills the same.
"""

from collections import Counter
from typing import NamedTuple

from attrs import Factory, define, field
from msgspec import UNSET, UnsetType

from ..errors import Rejected
from ..limits import SECOND_NS
from ..post import EncodedCommand

OWNERS_MAX = 200_000
WILLS_PER_OWNER_MAX = 8
WILL_BYTES_MAX = 256
"""The size limit of a will's key and body together."""
STEP_NS = SECOND_NS // 4
"""Deadlines are rounded up to this, so that they need few TIME entries."""


Bequest = tuple[str, int, bytes, bytes]
"""The caller, the message id, the key and the body of a will."""


def bequest_of(caller: str, command: EncodedCommand) -> Bequest:
    """What the same will of different owners has in common."""
    return caller, command.message_id, command.key, command.body


class OnBehalf(NamedTuple):
    """The cause of a command that runs for a caller without a session.

    The fields identify a will: its owner, its deadline, and its number among that owner's wills.
    `of_call` fills them with the position and the time of a call instead.
    """

    caller: str
    owner: bytes
    deadline_ns: int
    number: int

    @classmethod
    def of_call(cls, caller: str, position: tuple[int, int], time_ns: int) -> OnBehalf:
        """Return the cause of a call that names its caller. Its effects get keys of their own, as
        any new command's do."""
        return cls(caller, b"%d.%d" % position, time_ns, 0)


@define
class WillOwner:
    """An owner of wills."""

    owner: bytes
    caller: str
    deadline_ns: int
    commands: list[EncodedCommand]
    admitted: list[EncodedCommand] | UnsetType = UNSET
    """The commands that have passed their guards. Unset, it is left out of snapshots."""

    def has_admitted(self, command: EncodedCommand) -> bool:
        """Whether the command runs without its guard."""
        return command in (self.admitted or ())

    def forget_admissions_to(self, key: bytes, message_ids: set[int]) -> None:
        """Guard the wills for one actor again."""
        admitted = self.admitted or []
        kept = [will for will in admitted if will.key != key or will.message_id not in message_ids]
        self.admitted = kept or UNSET


@define
class Wills:
    """All wills, by owner and by deadline."""

    by_owner: dict[bytes, WillOwner] = Factory(dict[bytes, WillOwner])
    _by_deadline: dict[int, set[bytes]] = Factory(dict[int, set[bytes]])
    _bequests: Counter[tuple[Bequest, bool]] = Factory(Counter[tuple[Bequest, bool]])
    """How many wills there are of each `Bequest`, counted apart by whether they are admitted."""
    admitted_by_key: dict[bytes, set[bytes]] = Factory(dict[bytes, set[bytes]])
    """The owners who have an admitted will for an actor with this key."""
    running: list[WillOwner] = field(factory=list[WillOwner], init=False, eq=False)
    """The due owners while their wills run, since one will may delete the actor of the next."""
    _retry_ns: int = field(default=0, init=False, eq=False)
    """The earliest time for the next TIME entry while wills wait for the leader's queue. It is not
    replicated."""

    @property
    def next_deadline_ns(self) -> int | None:
        """When to look for due wills again, on the session clock."""
        return max(min(self._by_deadline), self._retry_ns) if self._by_deadline else None

    def holds(self, bequest: Bequest, *, is_admitted: bool) -> bool:
        """Return whether some owner has a will that can stand in for this one. An admitted will
        always can. A will that must still pass its guard can stand in only for another such."""
        if (bequest, True) in self._bequests:
            return True
        return not is_admitted and (bequest, False) in self._bequests

    def has_admitted(self, owner: bytes, command: EncodedCommand) -> bool:
        """Whether this owner has the will, and it has passed its guard."""
        return owner in self.by_owner and self.by_owner[owner].has_admitted(command)

    def add(
        self,
        owner: bytes,
        caller: str,
        command: EncodedCommand,
        deadline_ns: int,
        *,
        is_admitted: bool = False,
    ) -> None:
        """Add a will, replacing any with the same message and key. Raises Rejected."""
        if len(command.key) + len(command.body) > WILL_BYTES_MAX:
            raise Rejected(f"a command for leaving has at most {WILL_BYTES_MAX} bytes with its key")
        other_wills = self._others(owner, command)
        if len(other_wills) >= WILLS_PER_OWNER_MAX:
            raise Rejected(f"a user has at most {WILLS_PER_OWNER_MAX} commands for leaving")
        if owner not in self.by_owner:
            if len(self.by_owner) >= OWNERS_MAX:
                raise Rejected("too many users have commands for leaving: try again later")
            self.restore(WillOwner(owner, caller, 0, []))
        self._set_commands(self.by_owner[owner], other_wills, command, is_admitted)
        self.postpone(owner, deadline_ns)

    def replace(self, owner: bytes, old: EncodedCommand, new: EncodedCommand) -> None:
        """Give a will another encoding, and keep its position among the owner's wills."""
        if will_owner := self.by_owner.get(owner):
            self._count(will_owner, -1)
            for commands in will_owner.commands, will_owner.admitted or []:
                commands[:] = (new if will == old else will for will in commands)
            self._count(will_owner, 1)

    def cancel(self, owner: bytes, command: EncodedCommand) -> None:
        """Remove the will with this message and key, if there is one."""
        if other_wills := self._others(owner, command):
            self._set_commands(self.by_owner[owner], other_wills)
        elif owner in self.by_owner:
            self._remove(owner)

    def cancel_all(self, message_ids: set[int]) -> None:
        """Remove all wills with these messages."""
        for will_owner in [*self.by_owner.values()]:
            kept = [each for each in will_owner.commands if each.message_id not in message_ids]
            if not kept:
                self._remove(will_owner.owner)
            elif len(kept) < len(will_owner.commands):
                self._set_commands(will_owner, kept)

    def postpone(self, owner: bytes, deadline_ns: int) -> None:
        """Move an owner's deadline, but never to an earlier time."""
        will_owner = self.by_owner.get(owner)
        deadline_ns = -(-deadline_ns // STEP_NS) * STEP_NS  # Round up.
        if will_owner is not None and deadline_ns > will_owner.deadline_ns:
            self._unschedule(will_owner)
            will_owner.deadline_ns = deadline_ns
            self._schedule(will_owner)

    def take_due(self, clock_ns: int, count_max: int, wait_ns: int = 0) -> list[WillOwner]:
        """Remove and return the owners who were due `wait_ns` ago, by deadline and then by owner.

        `wait_ns` gives the requests that are queued at the leader time to run first. If it is not
        0, some owners may be past their deadline and still have to wait. `next_deadline_ns` would
        then ask for another TIME entry at once, so `_retry_ns` puts that entry off. But if more
        than `count_max` owners can run already, the next entry is needed at once for the rest.
        """
        due = sorted(
            (deadline_ns, owner)
            for deadline_ns, owners in self._by_deadline.items()
            if deadline_ns <= clock_ns - wait_ns
            for owner in owners
        )
        if wait_ns and len(due) <= count_max:
            self._retry_ns = clock_ns + min(wait_ns, STEP_NS)
        return [self._remove(owner) for _, owner in due[:count_max]]

    def forget_admissions(self) -> None:
        """Guard every will again, as older cluster versions do."""
        for will_owner in self.by_owner.values():
            self._count(will_owner, -1)
            will_owner.admitted = UNSET
            self._count(will_owner, 1)

    def forget_admissions_to(self, key: bytes, message_ids: set[int]) -> None:
        """Make the wills for one actor pass their guards again. The actor is given by its key and
        the ids of the messages that its class takes."""
        for owner in [*self.admitted_by_key.get(key, ())]:
            will_owner = self.by_owner[owner]
            if any(command.message_id in message_ids for command in will_owner.commands):
                self._count(will_owner, -1)
                will_owner.forget_admissions_to(key, message_ids)
                self._count(will_owner, 1)
        for will_owner in self.running:
            will_owner.forget_admissions_to(key, message_ids)

    def restore(self, will_owner: WillOwner) -> None:
        """Add an owner as it is."""
        self.by_owner[will_owner.owner] = will_owner
        self._schedule(will_owner)
        self._count(will_owner, 1)

    def _set_commands(
        self,
        will_owner: WillOwner,
        kept: list[EncodedCommand],
        new: EncodedCommand | None = None,
        is_admitted: bool = False,
    ) -> None:
        """Give an owner the wills in `kept`, and `new` if there is one. The kept wills stay
        admitted if they were, and `is_admitted` applies to the new one."""
        self._count(will_owner, -1)
        added = [] if new is None else [new]
        admitted = [*filter(will_owner.has_admitted, kept)]
        if is_admitted:
            admitted += added
        will_owner.commands = kept + added
        will_owner.admitted = admitted or UNSET
        self._count(will_owner, 1)

    def _count(self, will_owner: WillOwner, change: int) -> None:
        """Add an owner's wills to `_bequests` and `admitted_by_key` (1), or take them out (-1).
        Each change of an owner's wills lies between the two."""
        for command in will_owner.commands:
            held = bequest_of(will_owner.caller, command), will_owner.has_admitted(command)
            self._bequests[held] += change
            if not self._bequests[held]:
                del self._bequests[held]
        for command in will_owner.admitted or ():
            owners = self.admitted_by_key.setdefault(command.key, set())
            if change > 0:
                owners.add(will_owner.owner)
            else:
                owners.discard(will_owner.owner)
            if not owners:
                del self.admitted_by_key[command.key]

    def _schedule(self, will_owner: WillOwner) -> None:
        self._by_deadline.setdefault(will_owner.deadline_ns, set()).add(will_owner.owner)

    def _others(self, owner: bytes, command: EncodedCommand) -> list[EncodedCommand]:
        """Return the owner's wills, except any with the same message and key as this command."""
        will_owner = self.by_owner.get(owner)
        commands = [] if will_owner is None else will_owner.commands
        name = command.message_id, command.key
        return [other for other in commands if (other.message_id, other.key) != name]

    def _remove(self, owner: bytes) -> WillOwner:
        will_owner = self.by_owner.pop(owner)
        self._unschedule(will_owner)
        self._count(will_owner, -1)
        return will_owner

    def _unschedule(self, will_owner: WillOwner) -> None:
        owners = self._by_deadline[will_owner.deadline_ns]
        owners.remove(will_owner.owner)
        if not owners:
            del self._by_deadline[will_owner.deadline_ns]
