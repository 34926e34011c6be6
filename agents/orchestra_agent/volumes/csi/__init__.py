"""Mounts the volumes of Container Storage Interface (CSI) drivers, as the kubelet's volume manager does.

A driver runs in a pod on each node, and registers through a socket (`registration.py`). A volume then passes
these steps on its way to a pod, and the same steps backwards when the pod has ended:

1. *Attach*: the control plane has the driver connect the volume to the node, unless the CSIDriver object says
   that this is not needed. The agent reports the volume as in use, and waits for the VolumeAttachment.
2. *Stage*: the driver prepares the volume once for the whole node, if it has that capability (`staging.py`).
3. *Publish*: the driver mounts the volume at a path of one pod (`publishing.py`).

An *inline* volume is defined in the pod's spec, and is only published. A *publication* is the use of one
volume by one pod. Start reading at `manager.py`.
"""
