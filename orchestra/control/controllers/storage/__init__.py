"""The controllers of PersistentVolumes, PersistentVolumeClaims and their classes. Start at `binder.py`."""
