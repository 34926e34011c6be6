"""The address ranges and device names of the pod network, and the allocation of pods' addresses. Pure."""
