"""Saves and restores a node's volumes, host folders and mounted storage with restic.

`streams.py` takes the leader's commands for that, and `copier` adds verbs to the copier of `volume_copies`.
See docs/reference/backups.md.
"""
