"""Which commands consensus takes from the gateway, and when.

ingress.py         when commands are taken from the gateway, and how many
ingress_split.py   separates commands from queries and operators' requests
admission.py       admits requests by the time that they will take
work_ahead.[ch]    the work that logic has yet to do
fair_queue.[ch]    where the other requests wait, and whose turn it is
headroom.py        leaves a lagging follower time to catch up
memory_room.py     decides when memory is full
memory_growth.py   how fast it fills
memory_refusal.py  which commands are still taken then
"""
