"""The data directory of a member of the store's Raft group: its identity, Raft's log and the snapshots.

Start at `datadir.py`, which opens the directory. `bootstrap.py` computes the cluster id, the member id and
the initial members for an empty directory, and `journal.py` stores Raft's log. Disk access blocks, so a
running member does it on the threads of `io_thread.py`, which `member_files.py` starts. At startup,
`recovery.py` restores the state of the Raft algorithm (term, vote and log) from the directory. The file
formats are in `orchestra.store.persistence`.
"""
