"""The node's side of routes: `keeper.py` runs HAProxy in a static pod, and `haproxy/` configures it."""
