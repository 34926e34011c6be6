"""The agent's container runtime: the role that containerd and runc have for a kubelet.

Start reading at `contract`, which defines the interface `Runtime`. The module `local` implements it by
sending requests to the spawner. Restart policies, probes and status reports are left to the pods' workers.
"""
