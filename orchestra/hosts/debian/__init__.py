"""Downloads HAProxy from Debian's package archive, for machines that have no suitable HAProxy.

Nodes serve Ingresses and Gateways with HAProxy. `orchestra fleet` and `orchestra up` use this package to
supply it. It needs no apt, dpkg or gpg, so it also works on macOS and Windows. Start at `haproxy.py`.
"""
