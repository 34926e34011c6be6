"""The node agent's container runtime: the role that containerd and runc have for a kubelet.

Start reading at `contract`, which defines the interface `Runtime`. The module `local` implements it by
sending requests to the spawner, a separate process that is the parent of every container (see the package
`spawner`). `launcher` starts that process, and `client` and `connection` carry the requests.

Restart policies, probes and status reports are not part of this package. The agent has a task for each pod
that handles them (`pods/worker.py`).
"""
