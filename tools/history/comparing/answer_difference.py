"""Finds the commands that two builds of an app answer differently.

Both sides replay the same entries, each in its own process (fold_worker.py), and write a line
for each command and each timer entry that has outputs. The outputs are a command's reply and
events, and the timers and effects that it starts. Together they are its *answer*. A `Line` is one
command or one output, decoded from JSON into a dict.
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
    old_text, new_text = outputs_text(old), outputs_text(new)
    for old_output, new_output in zip(old, new, strict=False):
        if output_text(old_output) == output_text(new_output):
            differing_fields = [
                name
                for name in old_output | new_output
                if repr(old_output.get(name)) != repr(new_output.get(name))
            ]
            for name in differing_fields:
                if name == "number" and old_text != new_text:
                    continue
                old_text += f" [{name}={old_output.get(name)!r}]"
                new_text += f" [{name}={new_output.get(name)!r}]"
    return old_text, new_text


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
    next_old, next_new = next(old, None), next(new, None)
    while waiting := [answer for answer in (next_old, next_new) if answer is not None]:
        earliest = min(waiting, key=lambda answer: answer.position)
        position = earliest.position
        # A side may have no answer at this position, as when a timer has outputs on only one side.
        old_answer = next_old if next_old is not None and next_old.position == position else None
        new_answer = next_new if next_new is not None and next_new.position == position else None
        old_outputs = b"[]" if old_answer is None else old_answer.outputs
        new_outputs = b"[]" if new_answer is None else new_answer.outputs
        if old_outputs != new_outputs:
            command = _command_of(earliest)
            source = None if new_answer is None else _decoded(new_answer.command).get(SOURCE)
            yield Difference(
                *position, command, _decoded(old_outputs), _decoded(new_outputs), source
            )
        if old_answer is not None:
            next_old = next(old, None)
        if new_answer is not None:
            next_new = next(new, None)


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
