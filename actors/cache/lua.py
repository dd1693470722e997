"""Leads type checkers to an example app: the code is in actors/examples/cache/lua.py."""

from ..examples.cache.lua import *
