"""A FIX session with no code of its own."""

from leftfold import App, fix


class Member(fix.Session):
    pass


app = App(actors=[Member])
