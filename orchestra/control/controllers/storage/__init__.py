"""The controllers of PersistentVolumes, PersistentVolumeClaims and their classes.

- `binder` provisions, binds and reclaims volumes.
- `ephemeral_volumes` creates the claims of generic ephemeral volumes.
- `storage_classes` creates the StorageClasses that come with Orchestra.
- `attributes_classes` removes the finalizer of a deleted VolumeAttributesClass once it is unused.
- `volume_copies` moves, snapshots, restores and replicates volume data.
- `volume_copy_inputs` reads the objects on which `volume_copies` bases its decisions.
- `mirrors` arbitrates between the two nodes of a synchronously replicated volume.
- `plans` computes the next step for a claim or a volume, without I/O. The controllers carry it out.
"""
