"""Stretches a preparation over simulated time, even if the app's code takes none."""

from leftfold.runtime.logic.preparer import Preparer


def one_slice_per_request(monkeypatch):
    """Let logic run a slice only after each of the leader's requests."""
    asked = set()
    answer, convert, is_due = Preparer.answer, Preparer._convert, Preparer._is_due.fget

    def answering(self, *arguments):
        asked.add(self)
        return answer(self, *arguments)

    def converting(self, *arguments):
        asked.discard(self)
        convert(self, *arguments)

    monkeypatch.setattr(Preparer, "answer", answering)
    monkeypatch.setattr(Preparer, "_convert", converting)
    monkeypatch.setattr(Preparer, "_is_due", property(lambda self: self in asked and is_due(self)))
