"""The replicated state machine of the store: etcd's multi-version key-value model. Pure.

Machine applies the commands of the log to keys, leases and history. Its state depends on the commands and
their order only, not on clocks or on the member, so all members of a group are in the same state at the same
index.
"""
