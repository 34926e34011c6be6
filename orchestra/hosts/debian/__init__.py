"""Downloads HAProxy from Debian's package archive, for machines that lack it.

Nodes serve Ingresses and Gateways with HAProxy. The commands `orchestra fleet`, which installs a cluster over
SSH, and `orchestra up`, which runs one on the local machine, use this package to supply it. It needs no apt,
dpkg or gpg, so it also works on macOS and Windows. Start at `haproxy.py`.
"""
