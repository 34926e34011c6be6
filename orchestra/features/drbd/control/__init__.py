"""The controller of mirrored volumes, which DRBD replicates synchronously between two nodes.

Read `orchestra/objects/volumes/drbd.py` first, which defines the protocol and its terms.

- `arbiter` decides the next change of a volume's record, without I/O.
- `placement` decides where the volume's pods need the copies to be, without I/O.
- `status` explains to users why a volume is not redundant.
- `reconciler` collects the inputs of these modules, and writes their results.
"""
