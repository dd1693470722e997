"""Reads an app's code for the checks. It judges nothing.

defined_app.py  what the checks see of an App
app_code.py     the app's own functions and classes
bindings.py     what the local variables of a function are assigned
resolver.py     what the names in a function refer to
declared_types.py  the types of a function's expressions
assigned_types.py  infers those types where a domain model declares none
references.py   which expressions are `self`, a class or a module
writes.py       what a function changes in place
"""
