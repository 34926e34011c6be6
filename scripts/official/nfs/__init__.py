"""`./scripts/conformance --nfs FOLDER`: the real csi-driver-nfs serves one volume to two virtual machines."""
