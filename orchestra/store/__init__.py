"""The cluster's key-value data: an etcd-like `Store`, which Raft replicates among the masters.

Start at `kv/contract.py` for the interface, and at `replication/member.py` for the embedded implementation.
This file imports nothing, because agents import `persistence` and must not load the other packages.
"""
