"""Containers' root file systems and volume mounts.

Read `node_rootfs` first. It prepares the files that are the same for every container on the node, such as a
minimal /dev. Then read `rootfs`, which builds the root file system of one container.
"""
