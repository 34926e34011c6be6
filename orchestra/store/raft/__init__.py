"""The Raft consensus algorithm as a state machine without I/O, modelled on etcd-io/raft.

It has elections, log replication, linearizable reads, membership changes and snapshots. Its input is messages
and clock ticks. Its output is a `Ready`, which lists what to persist, send and apply. The "driver" does that
I/O: it is `orchestra.store.replication.raft_loop.driver`, or a test. This package must not use a disk, a
network or a clock, nor interpret the commands in log entries, so that all of it runs in a simulation.

Start reading at `core.py` (the interface), `model.py` (messages and `Ready`) and `state.py` (the variables
that one Raft member keeps).

Comments cite sections of two sources. "Paper" is "In Search of an Understandable Consensus Algorithm", the
extended version, by Ongaro and Ousterhout. "Thesis" is Ongaro's "Consensus: Bridging Theory and Practice".
"""
