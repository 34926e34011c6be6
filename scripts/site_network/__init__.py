"""A test network of several sites: an internet, NAT routers and machines, all in network namespaces.

It has no connection to the machine's own network. The tests of the mesh, `./scripts/bench` and
`./scripts/conformance --sites` run clusters on it. `layout.py` describes sites, and `network.py` builds them.
"""
