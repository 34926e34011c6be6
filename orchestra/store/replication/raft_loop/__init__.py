"""The loop that does the I/O for the Raft algorithm (`RaftCore`), like `raftNode` in etcd's server.

Start at `driver.py`.
"""
