"""Queues, merges and encodes the updates (new, changed or removed objects) that are sent to nodes.

The control plane server that runs the controllers sends them to each node's agent (Orchestra's kubelet) over
a gRPC stream, the session. The modules in `../feeds` produce the updates. The modules here are:

- `outbox`: a session's queue of the updates that concern only its node.
- `shared_table`: keeps the objects that all agents need, such as Services.
- `shared_chunks`: encodes the changes of those objects once for all agents.
- `rounds`: sends those changes in batches, and limits the rate of the batches in a large cluster.
"""
