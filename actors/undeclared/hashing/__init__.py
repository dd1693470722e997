"""Keeps dicts, sets and caches right when their keys are objects that can change.

A restart inserts each key again, with the hash that the key has then. If that hash had changed, or
depended on an address, a replica that has restarted would differ from one that has not.

own_code.py         prepares the app's modules and classes for addresses.c and colliding_keys.c
addresses.c         keeps `id()` and `hash()` from giving a handler an address
stored_keys.c       finds the keys whose hash has changed, and keeps the order of sets
deep_hashes.c       finds the keys whose hash reads inside their parts
colliding_keys.c    finds the keys whose hashes collide, which may become equal
cached_results.py   drops what a function has cached for an object that can change
cache_keys.c        tells cached_results.py which keys the caches have gained
"""
