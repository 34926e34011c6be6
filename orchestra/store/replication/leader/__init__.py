"""The work that a member of the key-value store's Raft group does only while it is the Raft leader.

Each master (control-plane process) contains one member.

- `service.py` answers members' requests about the store's leases, the membership and the leadership.
- `reconfiguration.py` changes the group's membership, and transfers the leadership to another member.
- `housekeeping.py` expires the store's leases (as in etcd) and compacts old revisions.
- `election.py` makes the Raft leader's master the one that runs the scheduler and the controllers.
"""
