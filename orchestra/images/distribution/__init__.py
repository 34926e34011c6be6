"""A client of the OCI distribution protocol, for any registry, also Orchestra's own. Start at `client`."""
