"""The requests of this member's callers, while they wait for Raft.

The store calls `replicated_log.py`. It queues writes in `proposals.py`, linearizable reads in
`read_index.py`, and requests that only the leader can answer in `leader_client.py`. The driver serves these
queues.
"""
