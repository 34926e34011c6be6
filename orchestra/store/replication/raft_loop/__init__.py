"""The loop around the Raft core, like `raftNode` in etcd's server.

`driver.py` feeds the core with messages, ticks and proposals. For each `Ready` it has `log_writer.py` persist
the entries, sends the messages, and has `applier.py` apply what is committed. `snapshots.py` bounds the log,
and `leader_transfer.py` hands the leadership to a member that would lead better.
"""
