"""Leads type checkers to an example app: the code is in actors/examples/exchange/tables.py."""

from ..examples.exchange.tables import *
