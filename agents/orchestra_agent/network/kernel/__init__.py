"""Network namespaces and sockets. This package knows nothing of Services.

Netlink is in `orchestra.linux`, because masters use it too.
"""
