"""Matches Redis's glob patterns, for KEYS and SCAN: `*`, `?`, `[abc]`, `[^a-z]`, and backslash
escapes.

A pattern comes from a client, so matching must not take exponential time: it takes at most as many
steps as the length of the pattern times that of the text.
"""

import re
from collections.abc import Callable
from functools import lru_cache

Token = bytes | None
"""One element of a pattern: a table of 256 flags that say which bytes it matches, or None for
`*`."""

ANY = b"\1" * 256


COMPILED_BYTES_MAX = 256
"""A longer pattern would take too long to compile."""


def matcher(pattern: bytes) -> Callable[[bytes], object]:
    """Return a function that tests whether a string matches the pattern."""
    if len(pattern) <= COMPILED_BYTES_MAX:
        return _compiled(pattern)
    tokens = _tokens(pattern)
    return lambda text: _matches(tokens, text)


@lru_cache(256)
def _compiled(pattern: bytes) -> Callable[[bytes], object]:
    """Compile to a regular expression. Each part between two stars takes its leftmost match, in an
    atomic group that prevents backtracking.
    """
    parts = [b""]
    for token in _tokens(pattern):
        if token is None:
            parts.append(b"")
        elif token is ANY:
            parts[-1] += b"."
        else:
            characters = b"".join([b"\\x%02x" % code for code in range(256) if token[code]])
            parts[-1] += b"[%b]" % characters if characters else b"(?!)"
    first, *between = parts
    last = b".*" + between.pop() if between else b""
    groups = b"".join([b"(?>.*?%b)" % part for part in between])
    return re.compile(first + groups + last, re.DOTALL).fullmatch


def _tokens(pattern: bytes) -> list[Token]:
    tokens: list[Token] = []
    at = 0
    while at < len(pattern):
        character = pattern[at]
        at += 1
        if character == ord("*"):
            if not tokens or tokens[-1] is not None:
                tokens.append(None)
        elif character == ord("?"):
            tokens.append(ANY)
        elif character == ord("["):
            token, at = _class(pattern, at)
            tokens.append(token)
        else:
            if character == ord("\\") and at < len(pattern):
                character = pattern[at]
                at += 1
            tokens.append(_literal(character))
    return tokens


def _literal(character: int) -> bytes:
    flags = bytearray(256)
    flags[character] = 1
    return bytes(flags)


def _class(pattern: bytes, at: int) -> tuple[bytes, int]:
    """Parse a class such as `[a-z]`, from just after its `[`. Returns its flags and the position
    after it. A class that is never closed ends with the pattern, as in Redis."""
    flags = bytearray(256)
    excludes = pattern[at : at + 1] == b"^"
    at += excludes
    while at < len(pattern) and pattern[at] != ord("]"):
        if pattern[at] == ord("\\") and at + 1 < len(pattern):
            flags[pattern[at + 1]] = 1
            at += 2
        elif at + 2 < len(pattern) and pattern[at + 1] == ord("-"):
            low, high = sorted((pattern[at], pattern[at + 2]))
            flags[low : high + 1] = b"\1" * (high + 1 - low)
            at += 3
        else:
            flags[pattern[at]] = 1
            at += 1
    if excludes:
        flags = bytearray(1 - flag for flag in flags)
    return bytes(flags), at + 1


def _matches(tokens: list[Token], text: bytes) -> bool:
    """Match from the left. On a mismatch, let the last `*` consume one more character."""
    token = at = 0
    star = -1
    star_at = 0
    while at < len(text):
        flags = tokens[token] if token < len(tokens) else b""
        if flags is None:
            star, star_at = token, at
            token += 1
        elif flags and flags[text[at]]:
            token += 1
            at += 1
        elif star >= 0:
            star_at += 1
            token, at = star + 1, star_at
        else:
            return False
    return all(rest is None for rest in tokens[token:])
