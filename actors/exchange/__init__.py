"""Leads type checkers to an example app: the code is in actors/examples/exchange/."""

from ..examples.exchange import *
