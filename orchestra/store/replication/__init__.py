"""A member of the Raft group that stores the cluster's data: its log, its peers, and the store on top.

This package knows the order in which entries become durable, sent, applied and answered, how a write survives
a change of leader, when to take snapshots, and what to do when the disk is full. It must not know what is
stored, nor who asks. Consensus itself is in `orchestra.store.raft`, without disk, network or clock.

Each row imports only the rows below it:

    member.py              assembles a member; the master opens it and uses its `store`
    leader/, backups/      what only the leader does; backup files
    raft_loop/             the loop that persists, sends and applies entries
    requests/, storage/    the writes and reads that wait for Raft; the data directory
    network/               messages between members, and their transport
    health.py, membership.py, settings.py, tasks.py
"""
