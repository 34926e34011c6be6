"""The writes, reads and other requests to the replicated store, while they wait for Raft.

Start at `replicated_log.py`, which the store calls. It queues writes in `proposals.py`, linearizable reads in
`read_index.py`, and requests that only the Raft leader can answer in `leader_client.py`. The loop that drives
Raft (`raft_loop/driver.py`) takes the requests from these queues, and completes them.
"""
