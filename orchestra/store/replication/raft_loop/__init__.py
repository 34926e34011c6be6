"""The loop that does the I/O for the Raft algorithm (`RaftCore`), like `raftNode` in etcd's server.

Start at `driver.py`. It feeds the core with messages, ticks and proposals, and processes each `Ready`, the
core's batch of work: it persists entries with `log_writer.py`, sends messages, and applies committed entries
with `applier.py`. `snapshots.py` limits the size of the log. `leader_transfer.py` transfers the leadership
when the leader's disk stalls, or when another member would commit much faster because of its network latency.
"""
