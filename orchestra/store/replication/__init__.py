"""A member of the Raft group that stores the cluster's data: its log on disk, its links to the other members,
and the store on top.

Knows the order in which entries become durable, sent, applied and answered, how a write survives a change of
leader, when to take snapshots, and what to do when the disk is full. Must not know what is stored, nor who
asks. Consensus itself is in orchestra.store.raft, without disk, network or clock.
"""
