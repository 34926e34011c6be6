"""Backup files of the cluster's key-value store, which the masters (control plane servers) replicate.

`backup.py` writes, checks and restores them. `offline.py` makes a backup from the data directory of a stopped
master. The callers are the command line (`orchestra snapshot`) and the scheduled backups in `master/backups`.
"""
