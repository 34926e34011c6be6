"""Keeps what is private, or ran at home, off the public nodes. See docs/how-to/sites.md.

The *home* is the private nodes, and those that share a site with them. The other public nodes are *away*. A
cluster without a home has no away node, unless the home's last node has been deleted beside one.

Start at `tracker.py`. `applications.py` and `nodes.py` are pure.
"""
