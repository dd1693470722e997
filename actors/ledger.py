"""Leads type checkers to an example app: the code is in actors/examples/ledger.py."""

from .examples.ledger import *
