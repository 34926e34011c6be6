"""`./scripts/conformance --csi` and `--dra`: the suite's specs of storage drivers and dynamic resource allocation."""
