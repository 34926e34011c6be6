"""Starts and resizes the containers of one pod, on behalf of the pod's worker.

`runner.py` is the entry point. It gets images through `pod_images.py`, and the runtime's description of each
container from `container_spec.py`.
"""
