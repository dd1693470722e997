"""Makes every handler find the app's modules as their import left them.

For example, a handler might add to a module-level `SEEN = set()`. No snapshot holds that set, so a
replica that has restarted would have other contents than its peers.

So whatever a handler changes in a module is undone when the handler ends, and a replica that has
served a query or restarted agrees with all others. But undoing alone would hide mistakes: a
module-level counter would silently never count. So a handler that leaves a change also fails,
unless `App(scratch=[...])` lists the object. Such an object, and a write to it, is called *listed*.

A *section* is a stretch of time in which the machine runs the app's code: a transaction, an
upcaster, or the hooks of a message. A *barrier* is a hook that sees a write to an object before it
happens.

watch.py       the watch of one App, and the error for a change
walk.py        finds the objects that the modules hold, and which of them are listed; with walk.c
changes.py     tells a change from a write that was taken back, and restores objects without a barrier
imports.py     follows a handler's imports, so that a cycle of modules is watched as one
inputs.py      tells whether a cached function may read a listed object
barriers.py    prepares the process for the barriers
barriers.c     sees each write before it happens; start at module_watch.h
caches.c       lets the results of `functools` outlast a section, unnoticed by any handler
writes.c       saves what a write replaces, and puts it back
sections.c     the steps of a transaction and of its imports, and the comparison of objects without a barrier
"""
