"""The cluster-wide setting of `orchestra backup enable`. A leader with `--backup-to` ignores it."""
