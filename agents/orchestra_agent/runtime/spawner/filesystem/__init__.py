"""Containers' root file systems and volume mounts.

Start at `node_rootfs`, which prepares once what all containers of the node share. Then read `rootfs`, which
builds the root file system of one container.
"""
