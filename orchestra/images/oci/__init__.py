"""The formats of container images: references, digests, manifests and platforms. This package does no I/O."""
