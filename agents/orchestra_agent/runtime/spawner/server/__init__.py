"""The spawner's event loop, which supervises containers and serves requests from the node's agent.

The agent is Orchestra's kubelet. The spawner is a separate, small process on each node that is the parent of
every container, like containerd's shim. Start reading at `daemon.py`.
"""
