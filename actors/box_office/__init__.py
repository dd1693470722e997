"""Leads type checkers to an example app: the code is in actors/examples/box_office/."""

from ..examples.box_office import *
