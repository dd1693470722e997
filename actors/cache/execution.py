"""Leads type checkers to an example app: the code is in actors/examples/cache/execution.py."""

from ..examples.cache.execution import *
