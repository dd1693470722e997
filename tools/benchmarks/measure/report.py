"""What all benchmarks share: a command line derived from `run`, and table or JSON output."""

import argparse
import inspect
import json
import os
import platform
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Any, get_args, get_origin

import attrs

from ....runtime.errors import OperatorError
from .steal_time import CpuTicks

Show = Callable[[dict[str, Any]], None]
NOISY_STEAL_PERCENT = 5


@attrs.frozen
class Flag:
    """Describes a parameter's flag, as in `Annotated[int, Flag("how many")]`."""

    help: str = ""
    name: str = ""
    """Default: the parameter's name, with dashes."""
    choices: Sequence[str] | None = None
    alias: str = ""
    """A released spelling that is still accepted."""


Directory = Annotated[Path | None, Flag("a directory on the disk to measure", "--dir")]


def program(run: Callable[..., dict[str, Any]], show: Show) -> Callable[..., None]:
    """Make a benchmark's `main`, which calls `run` and prints the result with `show` or as JSON.

    Each parameter of `run` that is not keyword-only becomes a flag with its type and default. A
    parameter whose type is an attrs class becomes one flag per field.
    """

    def main(arguments: Sequence[str] | None = None) -> None:
        parser = command_line(run.__globals__["__doc__"])
        call = _add_flags(parser, run)
        options = parser.parse_args(arguments)
        ticks = CpuTicks.now()
        try:
            result = call(options)
        except OperatorError as error:
            sys.exit(str(error))
        steal_percent = ticks.steal_percent()
        print_report(result, show, as_json=options.json)
        if steal_percent >= NOISY_STEAL_PERCENT:
            print(
                f"The hypervisor withheld {steal_percent:.0f}% of the cores' time (steal time), "
                "which lowers rates and raises latencies. Repeat the run when the host is quieter.",
                file=sys.stderr,
            )

    return main


def command_line(docstring: str | None) -> argparse.ArgumentParser:
    """Make a parser with --json, described by the first paragraph of the program's docstring."""
    parser = argparse.ArgumentParser(description=(docstring or "").partition("\n\n")[0])
    parser.add_argument("--json", action="store_true", help="print the results as a JSON object")
    return parser


def _add_flags(
    parser: argparse.ArgumentParser, function: Callable[..., Any]
) -> Callable[[argparse.Namespace], Any]:
    """Add the function's flags. Returns a callable that calls it with their parsed values."""
    nested: dict[str, Callable[[argparse.Namespace], Any]] = {}
    plain: list[str] = []
    for name, parameter in inspect.signature(function).parameters.items():
        if attrs.has(parameter.annotation):
            nested[name] = _add_flags(parser, parameter.annotation)
        elif parameter.kind is not parameter.KEYWORD_ONLY:
            _add_flag(parser, parameter)
            plain.append(name)
    return lambda options: function(
        **{name: getattr(options, name) for name in plain if hasattr(options, name)},
        **{name: build(options) for name, build in nested.items()},
    )


def _add_flag(parser: argparse.ArgumentParser, parameter: inspect.Parameter) -> None:
    kind, flag = parameter.annotation, Flag()
    if get_origin(kind) is Annotated:
        kind, flag = get_args(kind)
    name = flag.name or f"--{parameter.name.replace('_', '-')}"
    # An absent flag is omitted from the call, so only the signature defines the default.
    options: dict[str, Any] = {"dest": parameter.name, "default": argparse.SUPPRESS}
    if kind is bool:
        options["action"] = "store_true"
    else:
        # The type of one value: `int` for `Sequence[int]`, for `int | None` and for `int` itself.
        options |= {"type": (*get_args(kind), kind)[0], "choices": flag.choices}
        options["metavar"] = None if flag.choices else name.removeprefix("--").upper()
    if get_origin(kind) is Sequence:
        options |= {"nargs": "+", "action": "extend"}
    default = f"(default: {parameter.default})" if parameter.default else ""
    parser.add_argument(*filter(None, (name, flag.alias)), help=f"{flag.help} {default}", **options)


def check_baseline(baseline: Path | None) -> None:
    """Refuse a `--baseline` directory that has no leftfold package. Python would import the
    installed one instead, which would silently be compared with itself."""
    if baseline is not None and not (baseline / "leftfold").is_dir():
        raise OperatorError(f"{baseline} has no leftfold package: unpack a wheel there.")


def machine() -> dict[str, Any]:
    """Describe the machine that the results come from."""
    return {
        "cores": os.cpu_count(),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "processor": platform.machine(),
    }


def print_report(results: dict[str, Any], show: Show, *, as_json: bool) -> None:
    """Print the results with `show`, or as JSON."""
    if as_json:
        print(json.dumps(results))
    else:
        show(results)
