"""Runs this node's part of the mesh: the WireGuard network that connects sites, also through NAT.

The masters say which machines are members. The agents find the paths between each other without them,
because the masters may themselves depend on the mesh. `paths.py` chooses the paths, `routes.py` and
`guard.py` keep traffic from leaving in plaintext, and `keys.py` rotates the keys. See docs/how-to/sites.md.

Start reading at `node_mesh.py`, which is imported only while the cluster has a mesh.
"""
