"""The formats of container images: references, digests, manifests and platforms. Pure."""
