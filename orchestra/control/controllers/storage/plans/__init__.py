"""Pure functions, without I/O, that decide the next step of a PersistentVolumeClaim or a PersistentVolume.

The subpackage `copies` plans snapshots, periodic copies to a second node, and moves of volumes between nodes.
"""
