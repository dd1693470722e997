"""Lets every command take the data directory as `--dir` and the cluster's address as `--connect`.

Some commands declare them as a positional argument, or as `--address`. Their command lines are
rewritten before parsing, based on the command's signature, so a new command needs no extra code.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

from cyclopts import App, CycloptsError, Parameter

DIRECTORY = ("--dir", "-d")
ADDRESS = ("--connect", "--address")
POSITIONAL = {"directory": DIRECTORY, "cluster": ADDRESS}
"""The spellings of a positional parameter, by its name."""

Directory = Annotated[Path | None, Parameter(name=DIRECTORY)]
Connect = Annotated[str | None, Parameter(name=ADDRESS)]
"""For a command whose help should list both spellings."""


def respell(cli: App, arguments: Sequence[str]) -> list[str]:
    """The arguments, with these two options written the way their command declares them."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    used = {token.partition("=")[0] for token in arguments[:end]} & {*DIRECTORY, *ADDRESS}
    # `run` declares --dir, and reading its many options to find that out would slow every start.
    if not used or (arguments[0], used) == ("run", {"--dir"}):
        return list(arguments)
    chain, apps, _ = cli.parse_commands(arguments)
    if apps[-1].default_command is None or tuple(arguments[: len(chain)]) != chain:
        return list(arguments)
    parameters = apps[-1].assemble_argument_collection()
    declared = {name for parameter in parameters for name in parameter.names}
    positional = [
        argument.field_info.name for argument in parameters if argument.is_positional_only()
    ]
    tokens, verbatim = list(arguments[len(chain) : end]), arguments[end:]
    for parameter, spellings in POSITIONAL.items():
        canonical = next((name for name in spellings if name in declared), None)
        if canonical is not None:
            tokens = [_renamed(token, spellings, canonical) for token in tokens]
        elif parameter in positional and (value := _pop_option(tokens, spellings)):
            # Otherwise it would be taken for an option or a command.
            if value.startswith("-") or value in apps[-1]:
                value = f"./{value}"
            if positional[0] == parameter:
                tokens.insert(0, value)
            else:  # No command has it in the middle.
                verbatim = [*verbatim, value]
    return [*chain, *tokens, *verbatim]


def _renamed(token: str, spellings: Sequence[str], canonical: str) -> str:
    name, equals, value = token.partition("=")
    return f"{canonical}{equals}{value}" if name in spellings else token


def _pop_option(tokens: list[str], spellings: Sequence[str]) -> str:
    """Remove the option from the tokens and return its value; "" if it is not there."""
    for index, token in enumerate(tokens):
        name, equals, value = token.partition("=")
        if name not in spellings:
            continue
        if not equals and index + 1 < len(tokens) and not tokens[index + 1].startswith("-"):
            value = tokens.pop(index + 1)
        if not value:
            raise CycloptsError(msg=f"{name} needs a value.")
        del tokens[index]
        return value
    return ""
