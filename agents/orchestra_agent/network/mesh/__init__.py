"""Runs this node's part of the mesh: the WireGuard network that connects sites, also through NAT.

The masters say which machines are members. The agents find the paths between each other without them.
`docs/concepts/mesh.md` describes the design.

Start reading at `node_mesh.py`, which is imported only while the cluster has a mesh.
"""
