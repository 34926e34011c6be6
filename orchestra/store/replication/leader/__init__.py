"""What a member does only while it leads the Raft group.

`service.py` answers the requests that members send to the leader, and `reconfiguration.py` carries out those
that change the membership. `housekeeping.py` expires leases and compacts the history. `election.py` makes the
Raft leader the master that runs the controllers.
"""
