"""The faults of a cluster with their remedies, which the doctor and the masters both tell. Pure."""
