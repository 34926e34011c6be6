"""The container images of a node: pulling, unpacking, sharing with other nodes, and removal.

Start with `contract.py`, the interface through which the node agent gets images for its pods. `store.py`
implements it, and `in_cluster.py` adds the features that need the masters (the control plane servers), such
as pulling from their built-in registry. Downloading and unpacking happen in a short-lived child process,
whose code is in the package `puller`. `layout.py` describes the files on disk.
"""
