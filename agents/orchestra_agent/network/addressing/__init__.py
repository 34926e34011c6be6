"""The address ranges and device names of a node's pod network, and the allocation of pod addresses."""
