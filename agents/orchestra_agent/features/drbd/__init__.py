"""The node's part of mirrored volumes, which DRBD replicates synchronously between two nodes.

Read `orchestra/objects/volumes/drbd.py` first, which defines the protocol and its terms.
See docs/how-to/mirrored-volumes.md.
"""
