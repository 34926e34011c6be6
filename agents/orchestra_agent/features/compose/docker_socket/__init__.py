"""Serves the read-only part of Docker's Engine API to pods that have the annotation DOCKER_SOCKET.

Each such pod has its own Unix socket, which identifies the pod without a credential. The leader decides what
the pod may see, and `feeds.py` keeps a copy of that. `endpoints.py` has the list of what is served.

Source: https://docs.docker.com/reference/api/engine/, and the answers of dockerd.
"""
