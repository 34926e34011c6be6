"""Runs this node's part of the mesh: the WireGuard network that connects sites, also through NAT.

The masters (control plane servers) say which machines are members. The agents find the paths between each
other without them. `docs/concepts/mesh.md` describes the design.

Start reading at `node_mesh.py`, which `NodeNetwork` imports only while the cluster has a mesh. `members.py`
derives the peers from the masters' message, `paths.py` chooses the path to each peer, and `routes.py` and
`guard.py` make the machine's packets use the tunnel. `device.py` creates the WireGuard device, through
`userspace_device.py` if the kernel has no WireGuard, and `keys.py` has the node's keys.
"""
