"""Holds the requests to Orchestra's etcd-like, Raft-replicated store while they wait for their results.

Start at `replicated_log.py`, the entry point for all of them. It passes writes to `proposals.py`, and
linearizable reads to `read_index.py`. `leader_client.py` sends the requests that only the Raft leader can
answer: about leases (TTLs for keys), membership and leadership transfer. The loop that drives Raft
(`raft_loop/driver.py`) takes the waiting requests, and completes them.
"""
