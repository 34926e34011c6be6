"""Backup files of the cluster's replicated key-value store.

`backup.py` writes, checks and restores them. `offline.py` makes a backup from the data directory of a stopped
master (control plane server). The callers are the command line (`orchestra snapshot`) and the scheduled
backups in `master/backups`.
"""
