"""The command line's part of a local cluster: one that `orchestra up` runs on this machine.

The processes themselves are managed by `orchestra.hosts.local`.
"""
