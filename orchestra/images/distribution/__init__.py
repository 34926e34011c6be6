"""A client of the OCI distribution protocol, for external image registries and for Orchestra's own.

Start with `client`, which has the protocol's requests; `session` has the HTTP layer below it.
"""
