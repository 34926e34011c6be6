"""PersistentVolumes on this node: provisions local volumes, and mounts local and NFS volumes for pods."""
