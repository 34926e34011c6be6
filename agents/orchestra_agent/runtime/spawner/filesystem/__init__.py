"""Containers' root file systems and volume mounts.

Read `node_rootfs` first, which prepares what all containers share, and then `rootfs`, which builds one
container's root.
"""
