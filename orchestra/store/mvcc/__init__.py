"""The state machine that Raft replicates: a multi-version (MVCC) key-value store with etcd's semantics.

`KvStateMachine` applies the commands of the Raft log to keys, leases and the history of changes. The package
is pure, so the state depends only on the commands and their order, and all members of a Raft group are in the
same state at the same log index.

Start with `model.py` (requests and results), then read `machine.py`.
"""
