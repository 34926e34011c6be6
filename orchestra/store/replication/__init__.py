"""A member of the Raft group that stores the cluster's data, like etcd's server.

Each master embeds one. This package decides in which order log entries are persisted, sent, applied and
answered, how a write survives a change of leader, when to take snapshots, and what to do when the disk is
full. It must know nothing of Kubernetes objects or of API users. The consensus algorithm itself is in
`orchestra.store.raft`, which has no disk, network or clock. Start reading at `member.py` and
`raft_loop/driver.py`.

The modules are layered. Those on one line of this table may import only from the lines below it:

    member.py              assembles a member, whose attribute `store` is the master's key-value store
    leader/, backups/      the work that only the leader does; backup files
    raft_loop/             the loop that persists, sends and applies entries
    requests/, storage/    the writes and reads that wait for Raft; the data directory
    network/               messages between members, and their transport
    health.py, membership.py, settings.py, tasks.py
"""
