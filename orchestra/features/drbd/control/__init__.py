"""The controller of mirrored volumes, which DRBD replicates synchronously between two nodes.

Read `orchestra/objects/volumes/drbd.py` first, which defines the protocol and its terms.
"""
