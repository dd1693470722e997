"""Finds the commands that two builds of an app answer differently.

Both sides replay the same entries, each in its own process (fold_worker.py), and write a line
for each command and each timer entry that has outputs.
"""

import json
from collections.abc import Iterable, Iterator
from typing import Any

from attrs import frozen

from ..decoding import Line
from ..outputs import command_text, output_text

SOURCE = "source"
"""The key under which a worker adds a source location, in the app's code, to a command's JSON."""


@frozen
class Answer:
    """A command and its outputs, both as JSON, at the position (index, ordinal)."""

    position: tuple[int, int]
    command: bytes
    outputs: bytes


@frozen
class Difference:
    """A command with its old and its new outputs. `old` is None if the old ones are unknown."""

    index: int
    ordinal: int
    command: Line
    old: list[Line] | None
    new: list[Line]
    source: str | None = None
    """The source line of the new code at which the command fails, or else the line of its
    handler."""

    def summary(self) -> str:
        """Describe the difference in one line for people."""
        old, new = contrasted(self.old or [], self.new)
        was = "" if self.old is None else f"was {old}, "
        return f"  {self.index}.{self.ordinal}  {command_text(self.command)}: {was}would be {new}"


def contrasted(old: list[Line], new: list[Line]) -> tuple[str, str]:
    """Summarize the old and the new outputs of a command. If two summaries would look alike, the
    fields that differ are appended, such as the actor or the audience of an event. An event's
    number is appended only if nothing else tells the summaries apart."""
    was, now = outputs_text(old), outputs_text(new)
    for a, b in zip(old, new, strict=False):
        if output_text(a) == output_text(b):
            names = [name for name in a | b if repr(a.get(name)) != repr(b.get(name))]
            for name in (name for name in names if name != "number" or was == now):
                was, now = f"{was} [{name}={a.get(name)!r}]", f"{now} [{name}={b.get(name)!r}]"
    return was, now


def outputs_text(outputs: list[Line]) -> str:
    """Summarize a command's outputs. If there are several, the reply is prefixed with "reply"."""
    if len(outputs) < 2:
        return output_text(outputs[0] if outputs else None)
    return "; ".join(
        f"reply {output_text(output)}"
        if "value" in output or "reply" in output
        else output_text(output)
        for output in outputs
    )


def read_answers(lines: Iterable[bytes]) -> Iterator[Answer]:
    """Parse the lines that a worker writes."""
    for line in lines:
        position, command, outputs = line.rstrip(b"\n").split(b"\t")
        index, ordinal = position.split()
        yield Answer((int(index), int(ordinal)), command, outputs)


def differences(old: Iterator[Answer], new: Iterator[Answer]) -> Iterator[Difference]:
    """Yield the commands whose answers differ, in the order of the log. This merges the two streams
    by position."""
    answers = old, new
    # The next answer of each side: the old one first, and then the new one.
    heads = [next(side, None) for side in answers]
    while present := [head for head in heads if head is not None]:
        # A timer may have outputs on only one side.
        position = min(head.position for head in present)
        at_position = [head for head in present if head.position == position]
        was, now = (
            head.outputs if head is not None and head.position == position else b"[]"
            for head in heads
        )
        if was != now:
            command = _command_of(at_position[0])
            has_new_answer = heads[1] in at_position
            source = _decoded(at_position[-1].command).get(SOURCE) if has_new_answer else None
            yield Difference(*position, command, _decoded(was), _decoded(now), source)
        heads = [
            next(side, None) if head in at_position else head
            for side, head in zip(answers, heads, strict=True)
        ]


def unanswered(new: Iterator[Answer]) -> Iterator[Difference]:
    """Yield the commands that the new code fails or refuses. Nothing more can be known without the
    old code."""
    for answer in new:
        outputs = _decoded(answer.outputs)
        if any(output.get("status", "OK") != "OK" for output in outputs):
            yield Difference(*answer.position, _command_of(answer), None, outputs)


def _command_of(answer: Answer) -> Line:
    return {key: value for key, value in _decoded(answer.command).items() if key != SOURCE}


def _decoded(text: bytes) -> Any:
    return json.loads(text)
