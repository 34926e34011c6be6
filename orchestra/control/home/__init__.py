"""Keeps what is private, or ran at home, off the public nodes. See docs/how-to/sites.md.

The *home* is the private nodes, and those that share a site with them. The other public nodes are *away*. A
cluster without a home has no away node, unless the home's last node has been deleted beside one.

    tracker       follows the cluster, and answers the scheduler, the volume controllers and the edge
    records       remembers the deleted applications of the home
    applications  decides which pods stay at home. It is pure.
    nodes         decides which nodes are away, and whether a pod has chosen one. It is pure.
"""
