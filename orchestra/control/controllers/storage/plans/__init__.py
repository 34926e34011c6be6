"""Pure functions, without I/O, that decide the next step of a PersistentVolumeClaim or a PersistentVolume.

Unlike Kubernetes, Orchestra can copy the data of a node-local volume: to take a snapshot, to keep a backup on
a second node, or to move the volume to another node. The subpackage `copies` plans these operations.
"""
