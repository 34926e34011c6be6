"""The volumes of pods, and each pod's directory on the node. Start reading at `pod_volumes.py`."""
