"""The node's key and certificate: joins a cluster, renews the certificate, and dials masters with it."""
