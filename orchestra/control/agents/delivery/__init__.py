"""Queues, merges and encodes the updates (new, changed or removed objects) that the leader sends to agents.

The modules in `../feeds` produce the updates. Each agent's session has an `outbox` for those that concern
only its node. Objects that all agents need, such as Services, are kept once in `shared_table` and encoded
once by `shared_chunks`. `rounds` limits the rate at which their changes are sent in a large cluster.
"""
