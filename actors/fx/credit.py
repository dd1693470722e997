"""Leads type checkers to an example app: the code is in actors/examples/fx/credit.py."""

from ..examples.fx.credit import *
