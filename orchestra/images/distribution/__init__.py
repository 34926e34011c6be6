"""A client of the OCI distribution protocol, for external image registries and for Orchestra's own.

Orchestra's masters (the control plane servers) have a built-in registry, and use this client to copy blobs to
each other. Node agents pull with it, and the command line pushes. Start with `client`, which has the
protocol's requests; `session` has the HTTP layer below it.
"""
