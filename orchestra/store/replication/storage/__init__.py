"""A member's data directory: its identity, Raft's log and the snapshots.

`datadir.py` opens the directory, or creates it from `bootstrap.py`, and `journal.py` keeps the log in it.
Both block, so a running member calls them on the threads of `io_thread.py`, which `member_files.py` starts.
`recovery.py` makes the Raft core from what was read. The file formats are in `orchestra.store.persistence`.
"""
