"""The last 24 hours of a cluster, in the memory of each master."""
