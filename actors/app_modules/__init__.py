"""Reads an app's modules in the same way on every version of Python.

class_scope.py   the annotations of its classes and methods
lazy_imports.py  carries out the lazy imports that its definition depends on
opaque_objects.py  keeps the readers of code away from objects that raise when they are inspected
own_packages.py  the further packages that are the author's code
"""
