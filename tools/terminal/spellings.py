"""Defines the options --dir and --connect, so that all commands spell them alike.

A command that takes one of them by position accepts the option too. But Cyclopts, the command line
parser, refuses a positional argument after the option for an earlier one, as in `backup --dir d
target`. So the option's value is moved to its position before parsing.
"""

import inspect
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

from cyclopts import App, CycloptsError, Parameter

DIRECTORY = ("--dir", "-d")
ADDRESS = ("--connect", "--address")
POSITIONAL = {"directory": DIRECTORY, "cluster": ADDRESS}
"""The spellings of a positional parameter, by its name."""

DIRECTORY_OPTION = Parameter(name=DIRECTORY)
Directory = Annotated[Path | None, DIRECTORY_OPTION]
Connect = Annotated[str | None, Parameter(name=ADDRESS)]
"""The cluster's address, for the commands that have always taken `--address` too."""


def with_positionals(cli: App, arguments: Sequence[str]) -> list[str]:
    """Return the arguments, with the value of --dir or --connect moved to its position if the
    command takes it by position.
    """
    # Nothing after `--` is an option.
    end = arguments.index("--") if "--" in arguments else len(arguments)
    used = {token.partition("=")[0] for token in arguments[:end]} & {*DIRECTORY, *ADDRESS}
    if not used:
        return list(arguments)
    # `chain` has the words that name the command, and the last of `apps` is that command's.
    chain, apps, _ = cli.parse_commands(arguments)
    command = apps[-1].default_command
    if command is None or tuple(arguments[: len(chain)]) != chain:
        return list(arguments)
    parameters = inspect.signature(command).parameters.values()
    positional = [each.name for each in parameters if each.kind is each.POSITIONAL_ONLY]
    tokens = list(arguments[len(chain) : end])
    trailing = arguments[end:]
    for parameter, spellings in POSITIONAL.items():
        if parameter not in positional:
            continue
        value = _pop_option(tokens, spellings)
        if not value:
            continue
        # Without ./ in front, such a path would be taken for an option or a subcommand.
        if value.startswith("-") or value in apps[-1]:
            value = f"./{value}"
        if positional[0] == parameter:
            tokens.insert(0, value)
        else:  # The parameter is the first or the last in every command.
            trailing = [*trailing, value]
    return [*chain, *tokens, *trailing]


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
