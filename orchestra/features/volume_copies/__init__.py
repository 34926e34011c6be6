"""Moves, snapshots, clones and replicates the volumes on the nodes' disks.

It hooks into `master/tree` and the table of commands. See docs/how-to/volume-copies.md and
docs/how-to/volume-snapshots.md.
"""
