"""Backs up and restores NFS exports, CSI volumes and devices through the mounts of pods, on the leader."""
