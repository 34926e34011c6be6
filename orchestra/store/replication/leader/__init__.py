"""The work that a member does only while it leads the store's Raft group.

`service.py` answers the requests that members send to the leader. `reconfiguration.py` carries out membership
changes and leadership transfers for it. `housekeeping.py` expires leases and compacts old revisions.
`election.py` makes the Raft leader's master the one that runs the scheduler and the controllers.
"""
