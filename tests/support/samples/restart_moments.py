"""Runs the same commands on replicas that restart at different moments, which must all agree."""

from leftfold import ActorFailed, App, Folded

from .object_worlds import restart

STEPS = []
"""The actor's command `run` takes an index into it."""


def agreed_replies(actor, *steps, at_restart=lambda: None):
    outcomes = []
    for restart_after in range(-1, len(steps)):
        STEPS.clear()  # The App would take them for lambdas that a module keeps.
        fold, replies = Folded(App(actors=[actor]), strict=False), []
        STEPS.extend(steps)
        for at in range(len(steps)):
            try:
                replies.append(fold.at(actor, "k").run(at))
            except ActorFailed as error:
                replies.append(f"failed: {error}")
            if at == restart_after:
                restart(fold)
                at_restart()
        outcomes.append((replies, fold.machine.state_digest()))
    assert outcomes == [outcomes[0]] * len(outcomes)
    return outcomes[0][0]


def store(field, make):
    return lambda actor: setattr(actor, field, make(actor))
