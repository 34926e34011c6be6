"""The controllers of PersistentVolumes, PersistentVolumeClaims and their classes.

`binder` provisions, binds and reclaims volumes. `ephemeral_volumes` creates the claims of generic ephemeral
volumes, `storage_classes` creates the built-in classes, and `attributes_classes` protects
VolumeAttributesClasses that are in use. `volume_copies` moves, snapshots, restores and replicates the data of
volumes, from the state that `volume_copy_inputs` collects. `plans` has the pure functions that decide.
"""
