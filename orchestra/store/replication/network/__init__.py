"""Messages between members and their transport, like `rafthttp` in etcd.

`transport.py` is the contract, which the simulation implements too. `grpc_transport.py` implements it with a
`peer_link.py` to each peer and one `server.py` for all incoming streams. `hello.py` asks a peer what it knows
of the cluster, and `busy_notifier.py` shows a peer that this member lives while its event loop is late.
"""
