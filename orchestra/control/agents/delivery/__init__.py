"""Queues, merges and encodes the updates (new, changed or removed objects) that are sent to nodes.

The leader (the master that runs the controllers) sends them to each node's agent over a gRPC stream, the
session. The modules in `../feeds` produce the updates. Each session has an `outbox` for those that concern
only its node. Objects that all agents need, such as Services, are kept once in `shared_table` and encoded
once by `shared_chunks`. The module `rounds` limits how often their changes are sent in a large cluster.
"""
