"""The spawner's event loop: it answers the agent and supervises running containers.

The spawner is the small process on each node that is the parent of every container, like containerd's shim.
Start reading at `daemon.py`.
"""
