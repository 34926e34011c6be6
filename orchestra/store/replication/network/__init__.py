"""The messages between the members of the store's Raft group, and their transport, like etcd's `rafthttp`.

Start at `transport.py`, the interface, which the simulated network of the tests implements too.
"""
