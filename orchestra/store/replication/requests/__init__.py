"""The writes, reads and other requests to the replicated store, while they wait for Raft.

Start at `replicated_log.py`, which the store calls. It queues writes in `proposals.py`, linearizable reads in
`read_index.py`, and requests that only the leader can answer in `leader_client.py`. The Raft loop
(`raft_loop/driver.py`) takes the requests from these queues, and completes them.
"""
