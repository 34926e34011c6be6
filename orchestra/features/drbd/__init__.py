"""Mirrored volumes, which DRBD replicates synchronously between two nodes.

It hooks into `master/tree/controllers.py`, and adds checks of hosts in `cli/table_fleet.py`. See
docs/how-to/mirrored-volumes.md.
"""
