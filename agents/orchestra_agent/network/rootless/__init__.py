"""Rootless mode: gives a node agent that runs as an ordinary user a pod network, as rootless podman does.

Start reading at `setup.py`, which enters a user namespace (`user_namespace.py`) and opens a network namespace
when the agent starts. A helper process (`namespace_holder.py`) keeps both alive while agents restart, and
runs slirp4netns (`uplink.py`) to connect that network to the machine's.
"""
