"""The gateway's links to the other replicas of the cluster.

links.py               start here: the contract with consensus, and the life of every link
connection.py          one connection: its socket, the received bytes, the frames to be sent
handshake.py           the first frame each way       authorization.py   whether to accept a replica
receive.py             checks messages, passes them to consensus, reports which links are up
forwarding.py, .c, .h  forwards common-case messages between socket and ring, in C
reconnect_schedule.py  when a link is redialed        report_limiter.py  limits reports
origin.py              a restored replica does not answer for the cluster of its backup
address_book.py        where members are found        name_lookup.py      looks up names
"""
