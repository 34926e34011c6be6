"""The loop that does the I/O for `RaftCore`, like `raftNode` in etcd's server. Start at `driver.py`."""
