"""Containers' root file systems and volume mounts. Start at `node_rootfs`, then read `rootfs`."""
