"""VolumeSnapshots and clones of the volumes of Orchestra's built-in provisioner.

For these volumes, the package does the work of Kubernetes' snapshot-controller, and of a CSI driver's
external-snapshotter and external-provisioner. `objects/volumes/snapshots.py` explains how snapshots are
stored.
"""
