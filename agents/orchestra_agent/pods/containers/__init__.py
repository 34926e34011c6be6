"""Starts and resizes the containers of one pod. The node agent's pod worker (`pods/worker.py`) calls it.

Start reading at `runner.py`. It gets images through `pod_images.py`, and builds the container runtime's
description of each container with `container_spec.py`. `resizing.py` changes the limits of running
containers.
"""
