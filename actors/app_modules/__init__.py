"""Reads an app's modules in the same way on every version of Python.

class_scope.py   the annotations of its classes and methods
lazy_imports.py  carries out the lazy imports that its definition depends on
own_packages.py  the further packages that are the author's code
"""
