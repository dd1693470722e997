"""Leads type checkers to an example app: the code is in actors/examples/game/."""

from ..examples.game import *
