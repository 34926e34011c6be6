"""Kubernetes' REST API: a thin door to the objects, rules and identities that gRPC serves too."""
