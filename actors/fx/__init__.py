"""Leads type checkers to an example app: the code is in actors/examples/fx/."""

from ..examples.fx import *
