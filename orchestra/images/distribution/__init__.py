"""A client of the OCI distribution protocol, for public registries and for the masters' built-in registry.

Agents (the node daemons) pull with it, the command line pushes, and masters (the control-plane servers) copy
blobs to each other. Start with `client`, which has the protocol's requests; `session` has the HTTP layer
below it.
"""
