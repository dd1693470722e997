"""Leads type checkers to an example app: the code is in actors/examples/cards/."""

from ..examples.cards import *
