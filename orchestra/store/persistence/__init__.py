"""The data files of a master: the Raft write-ahead log and the snapshots.

This package handles file formats, checksums, syncing and recovery after a crash. It treats the contents of
records as opaque bytes; `store/replication/storage` gives them their meaning. The log and the snapshots are
accessed through the `Disk` protocol, so that tests can substitute a simulated disk that injects faults. Start
with `records.py`.
"""
