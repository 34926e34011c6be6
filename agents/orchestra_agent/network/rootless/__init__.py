"""Rootless mode: gives an agent that runs as an ordinary user a pod network, as rootless podman does.

Start reading at `setup.py`.
"""
