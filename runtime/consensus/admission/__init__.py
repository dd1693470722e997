"""Which commands consensus takes from the gateway, and when.

ingress.py         when commands are taken from the gateway, and how many
ingress_split.py   separates commands from queries and operators' requests
memory_room.py     decides when memory is full
memory_refusal.py  which commands are still taken then
"""
