"""Leads type checkers to an example app: the code is in actors/examples/fx/terms.py."""

from ..examples.fx.terms import *
