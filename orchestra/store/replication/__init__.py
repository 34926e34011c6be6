"""A member of the Raft group that stores the cluster's data, like etcd's server.

Each master embeds one. This package decides in which order log entries are persisted, sent, applied and
answered, how a write survives a change of leader, when to take snapshots, and what to do when the disk is
full. It must know nothing of Kubernetes objects or of API users. The consensus algorithm itself is in
`orchestra.store.raft`, which has no disk, network or clock. Start reading at `member.py` and
`raft_loop/driver.py`.
"""
