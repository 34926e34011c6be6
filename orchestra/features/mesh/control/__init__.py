"""The masters' side of the WireGuard mesh between sites.

Start at `manager.py`, which is loaded only while the cluster needs a mesh.
"""
