"""Reads the file of a replica's tokens. A *token* is a secret that a client presents, and its
*role* says what the client may do. The file looks like this:

    # A comment
    name=shop role=client token=SECRET
    SECRET

A line that holds only a secret has every permission, as it did before there were roles. A line that
is clearly not meant as a secret, such as a heading, grants nothing, and a warning gives its line
number. No message quotes the file, since any part of a malformed line may be a secret.
"""

import codecs
import re
from collections.abc import Callable, Iterable
from pathlib import Path

from attrs import field, frozen

from ..errors import OperatorError
from ..protocol.client_frames import TOKEN_BYTES_MAX

FILE_TOKENS_MAX = 64
ROLES = {
    "operator": "do everything",
    "gateway": "query, subscribe, send commands and name callers",
    "worker": "query, subscribe, send commands, run effects, export and import",
    "client": "query, subscribe and send commands",
    "read": "query and subscribe",
}
"""What each role may do, with the most powerful role first. To "name callers" is to say on whose
behalf a request is made."""
PREVIOUS_TOKENS_STAY = (
    "The previous tokens stay valid. To revoke them, write a file that has only new ones."
)
NAME = re.compile(r"[\w.@-]{1,32}", re.ASCII)
HAS_FIELDS = re.compile(r"(^|\s)(name|role|token)\s*=\s*[^=\s]")
COMMENT = re.compile(r"^\s*#.*|\s+#(\s.*|$)")
NOT_A_SECRET = re.compile(
    r"""
      [\W_]+ (\s.*)?                              # a rule, or text after a marker: ---, // note
    | (//+|;+|--+|==+|\*\*+|/\*|<!--|```) (\S*\s.* | [A-Za-z][a-z]*[\W_]*)  # the same: //note
    | \[ [\w\s."\[\]-]* \] (\s.*)? | </? [\w\s-]+ >  # a section, or a placeholder
    | \$[A-Z_]+ | \$? [{(]+ [\w\s.:/-]+ [})]+     # a variable that was not expanded
    | (?i: (.*[\s_])? (token|secret) \s* = )      # one that was empty
    | [A-Za-z][A-Za-z\s_-]* :                     # a heading
    | (?i: (\W* (names?|roles?|tokens)\b)+ (\W+ (tokens?|secrets?))? \W* )  # the names of columns
    | (?i: (.*[\W_])? (name|role|token) ["']? \s* (=\s*[^=\s] | :[\s"']) .* )  # fields, miswritten
    """,
    re.VERBOSE,
)
"""Matches the lines that nobody can have meant as a secret. These are examples of its alternatives,
in order: `-----`, `//note`, `[tokens]` or `<secret>`, `$TOKEN`, `TOKEN=`, `Production:`,
`name role token`, and `role: client`.

A random secret may begin with a comment marker such as // or --. So a line that begins with a
marker is rejected only if it also contains a space, or if a single ordinary word follows the
marker.
"""


@frozen
class Token:
    """A secret, and who may do what with it."""

    secret: str = field(repr=False)
    name: str
    role: str = "operator"


def read_token_file(path: Path, warn: Callable[[str], None] = lambda _: None) -> tuple[Token, ...]:
    """Return the tokens in a file, which must have at least one. Raises OperatorError.

    `warn` is called with a message for each line that grants nothing.
    """
    try:
        data = path.read_bytes()
        is_utf_16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        lines = data.decode("utf-16" if is_utf_16 else "utf-8-sig").splitlines()
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not UTF-8"
        raise OperatorError(f"Cannot read the tokens in {path}: {reason}.") from None
    tokens: dict[str, Token] = {}
    for number, raw_line in enumerate(lines, 1):
        line = COMMENT.sub("", raw_line).strip()
        if not line:
            continue
        if not HAS_FIELDS.search(line) and NOT_A_SECRET.fullmatch(line):
            warn(
                f"{path}, line {number} does not look like a token, and grants nothing. Begin a "
                "comment with #, and write a token as name=NAME role=ROLE token=SECRET."
            )
            continue
        try:
            token = _parse(line, number)
            first_with_secret = tokens.setdefault(token.secret, token)
            if first_with_secret.role != token.role:
                raise ValueError("an earlier line gives this secret another role")
        except ValueError as error:
            raise OperatorError(f"{path}, line {number}: {error}.") from None
    if not tokens:
        raise OperatorError(
            f"{path} has no token: write one on each line. A line that begins with # is a comment."
        )
    if len(tokens) > FILE_TOKENS_MAX:
        raise OperatorError(f"{path} has {len(tokens)} tokens, and {FILE_TOKENS_MAX} are allowed.")
    return tuple(tokens.values())


def _parse(line: str, number: int) -> Token:
    """Return the token on a line, which has either the three fields or only a secret. Raises
    ValueError."""
    token = Token(line, f"line-{number}")
    if HAS_FIELDS.search(line):
        parts = line.split()
        fields = {name: value for name, _, value in (part.partition("=") for part in parts)}
        if len(parts) != 3 or fields.keys() != {"name", "role", "token"}:
            raise ValueError("write name=NAME role=ROLE token=SECRET")
        if fields["role"] not in ROLES:
            raise ValueError(f"the role must be one of {', '.join(ROLES)}")
        if not NAME.fullmatch(fields["name"]):
            raise ValueError("a name has 1 to 32 letters, digits and _.@-")
        token = Token(fields["token"], fields["name"], fields["role"])
    if not 0 < len(token.secret.encode()) <= TOKEN_BYTES_MAX:
        raise ValueError(f"a token has 1 to {TOKEN_BYTES_MAX} bytes")
    return token


def unnamed(secrets: Iterable[str]) -> tuple[Token, ...]:
    """Create tokens from secrets on the command line or in the environment. They have every
    permission."""
    return tuple(Token(secret, f"token-{number}") for number, secret in enumerate(secrets, 1))


def secret_for(role: str, tokens: Iterable[Token]) -> str:
    """Return the secret with which a replica's own helper processes act in `role`, or "" if there
    are no tokens.

    A token of exactly that role is preferred, and then an operator's. Failing both, the first token
    is returned. If that has too few rights, the replica's refusal names the role, which is more
    helpful than an error about a missing token.
    """
    # False sorts before True, and the sort keeps the order of equal tokens.
    ranked = sorted(tokens, key=lambda token: (token.role != role, token.role != "operator"))
    return ranked[0].secret if ranked else ""
