"""Leads type checkers to an example app: the code is in actors/examples/cache/lua_limits.py."""

from ..examples.cache.lua_limits import *
