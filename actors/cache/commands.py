"""Leads type checkers to an example app: the code is in actors/examples/cache/commands.py."""

from ..examples.cache.commands import *
