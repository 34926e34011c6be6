"""The messages between the members of the store's Raft group, and their transport, like etcd's `rafthttp`.

The store is the cluster's key-value store, and its members are the servers that replicate it with Raft.

Start at `transport.py`, the interface, which the simulated network of the tests implements too.
`grpc_transport.py` implements it with an outgoing stream to each peer (`peer_link.py`) and one server for all
incoming streams (`server.py`). `hello.py` asks a peer which members and which leader it knows.
`busy_notifier.py` tells the peers that this member is alive while it is too overloaded to send heartbeats.
"""
