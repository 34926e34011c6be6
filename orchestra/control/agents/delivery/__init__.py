"""Queues, merges and encodes the updates that are sent to agents.

- `outbox`: a session's queue of the updates that concern only its node.
- `shared_table`: keeps the objects that all agents need, such as Services.
- `shared_chunks`: encodes the changes of those objects once for all agents.
- `rounds`: sends those changes in batches, and limits the rate of the batches in a large cluster.
"""
