"""Pure functions, without I/O, that decide the next step of a PersistentVolumeClaim or a PersistentVolume.

The subpackage `copies` plans the snapshots, replicas and moves of node-local volumes.
"""
