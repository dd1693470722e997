"""Leads type checkers to an example app: the code is in actors/examples/cache/diagnostics.py."""

from ..examples.cache.diagnostics import *
