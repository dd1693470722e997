"""The systems that leftfold is compared with, and the code that starts them.

postgresql_bank.py  restate_bank.py  dbos_bank.py  one bank each; bank_interface.py is their API
postgresql_warehouse.py           runs postgresql_warehouse.sql; warehouse_interface.py is its API
etcd.py  pysyncobj.py             three nodes each
redis_server.py  redis_bgsave.py  a Redis that syncs before each answer, and its snapshots
nats_server.py                    a NATS server
echo_server.py                    the floor for latency: it syncs each batch, and sends it back
click_servers.js                  rooms in Colyseus and in Socket.IO
quickfix.py                       compiles and runs quickfix_acceptor.cpp
iceoryx.py                        iceoryx2 between two Python processes
ring_native.py                    compiles and runs ring_native.c and DisruptorOneToOne.java
"""
