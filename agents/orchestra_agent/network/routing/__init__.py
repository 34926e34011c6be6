"""Carries pods' packets between nodes, by direct routes or through a VXLAN tunnel.

Start reading at `node_routes.py`.
"""
