"""Leads type checkers to an example app: the code is in actors/examples/cards/guests.py."""

from ..examples.cards.guests import *
