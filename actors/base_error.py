"""The base of the errors in errors.py and in runtime/errors.py. It imports nothing, since every process
and every command needs it."""


class LeftfoldError(Exception):
    """The base class of leftfold's errors. `Rejected` is not a subclass, because a rejection is a
    normal response from the app.
    """
