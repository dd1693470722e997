"""The handshake between replicas: the first frame each way on every connection. Does no I/O.

A *build* is one version of the app's code. A *cluster version* (`rules` in the code) fixes
leftfold's own replicated behavior. A replica *offers* the build that it was started with. In the
table, the numbers are byte offsets.

All frames here are PEER slots, little-endian and padded like every slot between replicas. The tag
in their header tells them apart:

    HELLO     8  8s "leftpeer" | u16 protocol version | u16 link | u16 Python major | u16 minor
             24  16s cluster id | u64 source | u64 target | u32 instance | u32 NAMES_FOLLOW
             64  u16 address bytes | u16 serves bytes | u16 build bytes | u16 0, then the three
                 strings. Nothing reads the Python or the build here.
    NAMES     8  text: what the replica offers (build_offer.py), perhaps a line "resp HOST:PORT" with its
                 address for Redis clients, and the initial members, if the cluster has not begun
                 yet; follows HELLO
    RELEASE   8  text: its leftfold and Python (release.py); follows NAMES
    KEYS      8  the members' keys that it knows (member_proof.py); follows RELEASE
    REFUSED   8  text: the reason, one sentence; then the connection is closed
    ALIVE        empty: shows that the replica is alive when Raft has nothing to send

The magic and version keep their offsets in all later protocol versions, so that a replica can name
the version that it rejects. Each start of a gateway draws a new `instance`, which distinguishes a
restarted replica from two replicas running under the same id.

The greeting of a replica that is too old to link with is read only as far as it takes to refuse it.

Guarantees: `read_hello` accepts any bytes, and raises nothing but NotAPeer. `object_to` returns the
reason to reject a replica, or None.
"""

import sys
from collections.abc import Mapping
from struct import Struct

from attrs import evolve, field, frozen

from ....actors.protocol.rules import NEWEST, OLDEST_LIVE
from ...errors import LeftfoldError, OperatorError
from ...protocol import slots
from ...protocol.build_names import Build
from ...protocol.build_offer import BuildOffer
from ...protocol.release import OLDEST_LIVE_RELEASE, VERSION
from ...replica.host_address import host_and_port

PROTOCOL_VERSION = 1
MAGIC = b"leftpeer"
HELLO, REFUSED, ALIVE = 1, 2, 3
# These three frames have the tag of ALIVE, and are told apart by their order after HELLO.
NAMES = RELEASE = KEYS = ALIVE
# The mark in HELLO which says that NAMES follows. It spells "name" in ASCII.
NAMES_FOLLOW = 0x6E616D65
RAFT_LINK, BULK_LINK = 1, 2
LINKS = {RAFT_LINK: "messages", BULK_LINK: "bulk"}
TEXT_BYTES_MAX = 255
REFUSAL_BYTES_MAX = 1024
NAMES_BYTES_MAX = 32 * 1024
FOUNDERS = "founders "
"""The prefix of the last line of NAMES, if that lists the initial members."""

REMOVED = "Replica {} was removed from the cluster"
"""The start of the rejection that tells a removed replica to exit."""
ONLY_A_PROBE = "This replica is in the cluster of the one that asks."
"""The answer to a greeting without a build, with which a restored replica probes (origin.py)."""
OLD_LIST = "list of members is old"
"""A rejection that contains these words is not reported to the operator."""
RESP_LINE = "resp "
"""The prefix of the line of NAMES that holds the address for Redis clients."""

_HELLO = Struct("<IHH8sHHHH16sQQIIHHHH")
_FIXED_ALWAYS = Struct("<IHH8sH")
"""The start of HELLO in every protocol version: the slot's header, the magic and the version."""
HELLO_BYTES_MAX = _HELLO.size + 3 * TEXT_BYTES_MAX
"""The longest HELLO, without NAMES."""
ALIVE_FRAME = slots.HEADER.pack(slots.HEADER_BYTES, slots.PEER, ALIVE)


class NotAPeer(LeftfoldError):
    """The other side does not behave as a replica does. The message is a clause about that side,
    such as "it sent a malformed handshake"."""


@frozen(kw_only=True)
class Hello:
    """The contents of HELLO, NAMES, RELEASE and KEYS: who sends them, and to which replica."""

    cluster_id: bytes
    source: int
    target: int
    instance: int
    link: int
    address: str
    """The address for other replicas, as in the list of members."""
    serves: str
    """The address for clients."""
    build: str
    """The build that the replica was started with, as `Build.text` writes it."""
    rules: int = NEWEST
    """The newest cluster version that the replica supports; 0 if the replica is too old to report
    one."""
    has_sources: bool = False
    """Whether the log can keep the sources of its build."""
    founders: str = ""
    """The initial members as given to the replica (slots.Peers); empty once bootstrapped."""
    resp: str = ""
    """The address for Redis clients; empty if there is none."""
    release: str = ""
    """The versions of leftfold and Python that the replica runs, as `Release` writes them."""
    keys: bytes = field(default=b"", repr=False)
    """The members' keys, as `MemberKeys` encodes them."""
    version: int = PROTOCOL_VERSION

    def encode(self) -> bytes:
        """Encode HELLO, and the frames that it announces."""
        build = Build.read(self.build).first_text()
        strings = [text.encode()[:TEXT_BYTES_MAX] for text in (self.address, self.serves, build)]
        length = _HELLO.size + sum(map(len, strings))
        head = _HELLO.pack(
            length,
            slots.PEER,
            HELLO,
            MAGIC,
            self.version,
            self.link,
            *sys.version_info[:2],
            self.cluster_id,
            self.source,
            self.target,
            self.instance,
            NAMES_FOLLOW,
            *map(len, strings),
            0,
        )
        frame = head + b"".join(strings) + bytes(-length % 8)
        founders = f"\n{FOUNDERS}{self.founders}" if self.founders else ""
        resp = f"\n{RESP_LINE}{self.resp}" if self.resp else ""
        frame += _text_frame(NAMES, self.offers + resp + founders, NAMES_BYTES_MAX)
        frame += _text_frame(RELEASE, self.release, NAMES_BYTES_MAX)
        return frame + _frame(KEYS, self.keys)

    @property
    def offers(self) -> str:
        """What the replica says of its build (build_offer.py)."""
        return BuildOffer(Build.read(self.build), self.rules, self.has_sources).text


def read_hello(data: bytes | bytearray) -> tuple[Hello, int] | None:
    """Decode the HELLO at the start of `data`, and the frames that it announces.

    Returns it and its length in bytes, or None if it is not complete yet. Raises NotAPeer.
    """
    # The bytes 0x16 and 0x03 begin a TLS handshake. With only the first, wait for the second.
    if data[:1] == b"\x16" and data[1:2] in (b"", b"\x03"):
        if len(data) > 1:
            raise NotAPeer("it speaks TLS, and this replica was started without certificates")
        return None
    if len(data) < slots.HEADER_BYTES:
        return None
    length, kind, tag = slots.HEADER.unpack_from(data)
    if kind == slots.PEER and tag == REFUSED and length <= REFUSAL_BYTES_MAX:
        if len(data) < length:
            return None
        raise NotAPeer(f"it refuses this replica: {read_text(data[slots.HEADER_BYTES : length])}")
    if kind != slots.PEER or tag != HELLO or length < _FIXED_ALWAYS.size:
        raise NotAPeer("it does not speak the replica protocol")
    if len(data) < _FIXED_ALWAYS.size:
        return None
    _, _, _, magic, version = _FIXED_ALWAYS.unpack_from(data)
    if magic != MAGIC:
        raise NotAPeer("it does not speak the replica protocol")
    if version != PROTOCOL_VERSION:
        raise NotAPeer(
            f"it speaks version {version} of the replicas' protocol, and this replica version "
            f"{PROTOCOL_VERSION}: run the same leftfold on both"
        )
    if not _HELLO.size <= length <= HELLO_BYTES_MAX:
        raise NotAPeer(f"it sent a handshake of {length} bytes")
    end = slots.padded(length)
    if len(data) < end:
        return None
    hello, names_follow = _read(bytes(data[:length]))
    return _read_announced(hello, data, end) if names_follow else (hello, end)


def _read_announced(hello: Hello, data: bytes | bytearray, end: int) -> tuple[Hello, int] | None:
    """Complete a HELLO that ends at `end` with the frames that follow it."""
    if (frame := _read_frame(data, end)) is None:
        return None
    names, end = frame
    if not names:
        raise NotAPeer("it sent a malformed handshake")
    lines = [*map(read_text, names.split(b"\n"))]
    founders = _pop_line(lines, FOUNDERS)
    resp = _pop_line(lines, RESP_LINE)
    offer = BuildOffer.read("\n".join(lines))
    if offer.rules < OLDEST_LIVE:
        # This is enough for `object_to` to refuse the replica, which may send no further frames.
        return evolve(hello, rules=offer.rules), end
    if (frame := _read_frame(data, end)) is None:
        return None
    release, end = frame
    if (frame := _read_frame(data, end)) is None:
        return None
    keys, end = frame
    complete = evolve(
        hello,
        build=offer.build.text,
        rules=offer.rules,
        has_sources=offer.has_sources,
        founders=founders,
        resp=resp,
        release=read_text(release[:TEXT_BYTES_MAX]),
        keys=keys,
    )
    return complete, end


def _pop_line(lines: list[str], prefix: str) -> str:
    """Remove the last line if it has this prefix, and return the rest of it."""
    if lines and lines[-1].startswith(prefix):
        return lines.pop().removeprefix(prefix)
    return ""


def _read_frame(data: bytes | bytearray, at: int) -> tuple[bytes, int] | None:
    """Return the body of the NAMES, RELEASE or KEYS at `at`, and its end, or None if it is not
    complete."""
    if len(data) < at + slots.HEADER_BYTES:
        return None
    length, kind, tag = slots.HEADER.unpack_from(data, at)
    if (kind, tag) != (slots.PEER, ALIVE) or not slots.HEADER_BYTES <= length <= NAMES_BYTES_MAX:
        raise NotAPeer("it sent a malformed handshake")
    end = at + slots.padded(length)
    return None if len(data) < end else (bytes(data[at + slots.HEADER_BYTES : at + length]), end)


def _read(frame: bytes) -> tuple[Hello, bool]:
    """Return what HELLO itself says, and whether NAMES follows it."""
    # The fields are the three of the slot's header, and then those in the table at the top of this
    # file. `read_hello` has checked the first five.
    fields = _HELLO.unpack_from(frame)
    link, _major, _minor, cluster_id, source, target, instance, mark, *sizes, zero = fields[5:]
    strings: list[str] = []
    at = _HELLO.size
    for size in sizes:
        strings.append(read_text(frame[at : at + size]))
        at += size
    if at != len(frame) or link not in LINKS or not source or zero != 0:
        raise NotAPeer("it sent a malformed handshake")
    address, serves, build = strings
    try:
        host_and_port(address)
    except OperatorError:
        raise NotAPeer(f"it gives {address!r} as its address, which is not valid") from None
    hello = Hello(
        cluster_id=cluster_id,
        source=source,
        target=target,
        instance=instance,
        link=link,
        address=address,
        serves=serves,
        build=build,
        rules=0,
    )
    return hello, mark == NAMES_FOLLOW


def read_text(data: bytes | bytearray) -> str:
    """Decode text from another replica so that it can be shown on one line."""
    text = bytes(data).decode(errors="replace")
    return "".join(character if character.isprintable() else "?" for character in text)


def refusal(reason: str) -> bytes:
    """Encode a REFUSED frame."""
    return _text_frame(REFUSED, reason, REFUSAL_BYTES_MAX)


def _text_frame(tag: int, message: str, bytes_max: int) -> bytes:
    return _frame(tag, message.encode()[: bytes_max - slots.HEADER_BYTES])


def _frame(tag: int, body: bytes) -> bytes:
    head = slots.HEADER.pack(slots.HEADER_BYTES + len(body), slots.PEER, tag)
    return head + body + bytes(-len(body) % 8)


def difference(own: Hello, hello: Hello) -> str:
    """Return a message naming each difference between two lists of initial members, or empty."""
    ours, theirs = own.founders.split(), hello.founders.split()
    if not ours or not theirs or ours == theirs:
        return ""
    parts = [f"only there {member}" for member in theirs if member not in ours]
    parts += [f"only here {member}" for member in ours if member not in theirs]
    return (
        f"Replica {hello.source} at {hello.address} was given another list of members than "
        f"replica {own.source}: {', '.join(parts)}. Restart the one that is wrong with the "
        "correct --member for each member: the cluster cannot start until then."
    )


def object_to(
    own: Hello,
    hello: Hello,
    expected: int | None,
    members: Mapping[int, str] | None = None,
    last_id: int = 0,
    *,
    any_build: bool,
) -> str | None:
    """Return the reason to reject `hello`, or None.

    `expected` is the id of the replica that was dialed, or None if the other side dialed.
    `members` maps the members known to this replica to their addresses. An id up to `last_id` that
    is not among them has been removed. `own` is this replica's greeting. `any_build` allows the two
    replicas to run different builds.
    """
    members = members or {}
    subject = f"Replica {hello.source} at {hello.address}"
    if hello.cluster_id != own.cluster_id:
        return (
            f"{subject} belongs to another cluster ({hello.cluster_id.hex()[:8]}, this one is "
            f"{own.cluster_id.hex()[:8]}): correct the list of members, or give it a directory of its own."
        )
    if hello.rules < OLDEST_LIVE:
        return (
            f"{subject} runs a leftfold before {OLDEST_LIVE_RELEASE}, which cannot link with "
            f"{VERSION}. Upgrade every replica to {OLDEST_LIVE_RELEASE} first, one at a time, or "
            f"stop them all and start them with {VERSION}."
        )
    if hello.source == own.source:
        return (
            f"Two replicas have the id {own.source}: this one at {own.address} and one at "
            f"{hello.address}. Stop one of them, and let it join under a new id with an empty "
            "directory."
        )
    if hello.source <= last_id and hello.source not in members:
        return (
            f"{REMOVED.format(hello.source)}: remove its directory, or let it join again under a new id with an empty "
            "one."
        )
    # A greeting for another id is harmless if the caller's list is only out of date. That is likely
    # if either side is listed here under another address than it has now, or if this replica has
    # taken over the address of the older member that the greeting is for.
    moved = any(members.get(side.source, side.address) != side.address for side in (own, hello))
    replaced = hello.target < own.source and members.get(hello.target, own.address) == own.address
    if hello.target != own.source and (moved or replaced):
        return (
            f"Replica {own.source} has the address that replica {hello.target} had. The "
            f"{OLD_LIST} on replica {hello.source}, whose leader will send it a new one."
        )
    if expected is not None and hello.source != expected:
        return (
            f"{subject} answers where replica {expected} is expected: correct the list of members."
        )
    if hello.target != own.source:
        return (
            f"{subject} mistakes this replica, {own.source}, for replica {hello.target}: correct the "
            "list of members."
        )
    differs = difference(own, hello)
    if differs:
        return differs
    if not hello.build:
        return ONLY_A_PROBE
    if own.has_sources and hello.has_sources:
        return None  # Both apply the entries with the build that the log names.
    our_build, their_build = Build.read(own.build), Build.read(hello.build)
    if not any_build and not their_build.is_same_as(our_build):
        return (
            f"{subject} runs build {their_build} of the app, and this one build {our_build}, and "
            "the log cannot have the sources of both: run the same code everywhere. To release "
            "new code, stop the clients, stop all replicas cleanly, and start them with that "
            "code. Or, if both builds give the same replies, start every replica with "
            "--any-build and --accept-build, so that it replays the other build's entries."
        )
    return None
