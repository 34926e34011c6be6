"""Carries pods' packets between nodes, by direct routes or through VXLAN. Start at `node_routes.py`."""
