"""A helper process that copies files to and from a container, running or not. See `lifecycle/copies.py`.

It works inside a chroot of the container's files, so their symlinks cannot lead to the node's.
"""
