"""The container images of a node: pulling, unpacking, sharing with other nodes, and removal.

Start with the interface in `contract.py`. Downloading and unpacking happen in a short-lived child process,
the `puller`.
"""
