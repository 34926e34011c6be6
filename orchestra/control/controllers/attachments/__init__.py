"""The attach/detach controller, which maintains the VolumeAttachments of CSI volumes.

- `reconciler` creates and deletes the VolumeAttachments of one volume at a time.
- `node_status` lists each node's attached volumes in its status.
- `plans` decides, without I/O.

`objects/volumes/csi.py` defines the terms, and `control/agents/feeds/csi.py` is the link to the nodes.
"""
