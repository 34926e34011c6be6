"""The machines of a test cluster, and the masters and agents on them.

As root, each machine has its own namespaces, and a virtual switch connects them. Otherwise they all share the
host, as the nodes of `orchestra up` do.
"""
