"""Rootless mode: gives a node agent that runs as an ordinary user a pod network, as rootless podman does.

Start reading at `setup.py`, which runs when the agent starts. It enters a user namespace
(`user_namespace.py`), and creates or reuses a network namespace for the pods. A helper process
(`namespace_holder.py`) stays in both namespaces, so that they survive a restart of the agent. That process
also runs slirp4netns (`uplink.py`), which connects the pod network to the host's.
"""
