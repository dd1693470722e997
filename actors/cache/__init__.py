"""Leads type checkers to an example app: the code is in actors/examples/cache/."""

from ..examples.cache import *
