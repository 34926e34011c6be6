"""The attach/detach controller, which maintains the VolumeAttachments of CSI volumes.

`objects/volumes/csi.py` defines the terms, and `control/agents/feeds/csi.py` is the link to the nodes.
"""
