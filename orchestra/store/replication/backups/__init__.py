"""Backup files of the replicated store.

`backup.py` writes, checks and restores them. `offline.py` makes a backup from the data directory of a stopped
member. The callers are the command line (`orchestra snapshot`) and the scheduled backups in `master/backups`.
A master imports this package only when it makes its first backup.
"""
