"""The data directory of a member of the store's Raft group: its identity, Raft's log and the snapshots.

Start at `datadir.py`, which opens the directory. Disk access blocks, so a running member does it on the
threads of `io_thread.py`. The file formats are in `orchestra.store.persistence`.
"""
