"""Hands the state to another build of the App.

build_change.py    converts the state; build_change.c has the common case
upgrade_checks.py  what another build would break although it can read the state
"""
