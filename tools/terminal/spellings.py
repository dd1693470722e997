"""Lets every command take the data directory as `--dir` and the cluster's address as `--connect`.

Some commands declare them as a positional argument, or as `--address`. Their command lines are
rewritten before parsing, by looking at the command's signature, so a new command needs to do nothing.
"""

from collections.abc import Sequence
from typing import Annotated

from cyclopts import App, CycloptsError, Parameter

DIRECTORY = ("--dir", "-d")
ADDRESS = ("--connect", "--address")
POSITIONAL = {"directory": DIRECTORY, "cluster": ADDRESS}
"""The spellings of a positional parameter, by its name."""

Connect = Annotated[str | None, Parameter(name=ADDRESS)]
"""For a command whose help should list both spellings."""


def respell(cli: App, arguments: Sequence[str]) -> list[str]:
    """The arguments, with these two options written the way their command declares them."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    if not any(word.partition("=")[0] in DIRECTORY + ADDRESS for word in arguments[:end]):
        return list(arguments)
    chain, apps, _ = cli.parse_commands(arguments)
    if apps[-1].default_command is None or tuple(arguments[: len(chain)]) != chain:
        return list(arguments)
    parameters = apps[-1].assemble_argument_collection()
    declared = {name for parameter in parameters for name in parameter.names}
    positional = [
        argument.field_info.name for argument in parameters if argument.is_positional_only()
    ]
    words, verbatim = list(arguments[len(chain) : end]), arguments[end:]
    for parameter, spellings in POSITIONAL.items():
        own = next((name for name in spellings if name in declared), None)
        if own is not None:
            words = [_renamed(word, spellings, own) for word in words]
        elif parameter in positional and (value := _take(words, spellings)):
            # Otherwise it would be taken for an option or a command.
            if value.startswith("-") or value in apps[-1]:
                value = f"./{value}"
            if positional[0] == parameter:
                words.insert(0, value)
            else:  # No command has it in the middle.
                verbatim = [*verbatim, value]
    return [*chain, *words, *verbatim]


def _renamed(word: str, spellings: Sequence[str], own: str) -> str:
    name, equals, value = word.partition("=")
    return f"{own}{equals}{value}" if name in spellings else word


def _take(words: list[str], spellings: Sequence[str]) -> str:
    """Remove the option from the words and return its value; "" if it is not there."""
    for at, word in enumerate(words):
        name, equals, value = word.partition("=")
        if name not in spellings:
            continue
        if not equals and at + 1 < len(words) and not words[at + 1].startswith("-"):
            value = words.pop(at + 1)
        if not value:
            raise CycloptsError(msg=f"{name} needs a value.")
        del words[at]
        return value
    return ""
