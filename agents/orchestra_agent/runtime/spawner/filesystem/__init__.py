"""Containers' root file systems and volume mounts.

`node_rootfs` prepares the overlay layer that the node's containers share, with an empty /tmp and /run and a
minimal /dev. Read it first, and then `rootfs`, which builds the root file system of one container.
"""
