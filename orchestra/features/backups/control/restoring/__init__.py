"""Restores namespaces, volumes and folders from a backup into a running cluster, through its API.

Start at `namespaces.py` and `volumes.py`, the two kinds of restore.
"""
