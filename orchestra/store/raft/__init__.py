"""The Raft consensus algorithm as a state machine without I/O.

Has elections, log replication, linearizable reads, membership changes and snapshots, after Ongaro's paper and
thesis. Takes messages and clock ticks; returns a Ready that says what to persist, send and apply, in this
order. Must not know a disk, a network, a clock or the content of entries, so that all of it runs in a
simulation.
"""
