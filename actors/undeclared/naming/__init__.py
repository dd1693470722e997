"""Names the things that the state refers to but cannot hold: classes, functions and constants.

A *constant* is an object that a module holds. The state stores a name such as `shop.model:Order`,
which must lead to the same thing after a restart. In a later build, it leads to that thing's
*heir*, even if the thing was moved or renamed.

names.py        finds the name of an object, and the object of a name
lambdas.py      names the functions that are defined inside of others
registries.py   names the constants and functions inside of a module's containers
paths.py        names the instances that modules hold at any depth
renames.py      holds the classes and attributes that an App declares as renamed
succession.py   decides what becomes of a stored constant in another build
"""
