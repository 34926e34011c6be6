"""Backup files of the store: `backup.py` writes, checks and restores them.

`offline.py` makes one from the data directory of a stopped member. The command line and `master/backups` call
both. A master loads them with its first backup.
"""
