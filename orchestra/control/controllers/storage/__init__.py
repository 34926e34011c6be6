"""The controllers of PersistentVolumes, PersistentVolumeClaims and their classes.

`binder` provisions, binds and reclaims volumes. `volume_copies` moves, snapshots, restores and replicates
their data, from the state that `volume_copy_inputs` collects.
"""
