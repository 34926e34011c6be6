"""The Container Device Interface (CDI): files on the node that say how to put a device into a container.

A device plugin or a DRA driver names a device, such as `nvidia.com/gpu=0`. A *spec* file lists that device's
*container edits*: variables, device files, mounts, groups and OCI hooks.
"""
