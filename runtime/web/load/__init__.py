"""What happens when more requests arrive than can be served.

overload.py      notices that, and decides who waits and who is turned away
waiting_room.py  where users' requests take turns
dense_bodies.py  reads requests with very many values, without stalling other clients
"""
