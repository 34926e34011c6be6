"""Starts and resizes the containers of one pod, for the task that runs the pod (`pods/worker.py`).

Start reading at `runner.py`. It gets images through `pod_images.py`, and builds the container runtime's
description of each container with `container_spec.py`. `resizing.py` changes the limits of running
containers.
"""
