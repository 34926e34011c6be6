"""Configures the node's WireGuard device, in the kernel or with wireguard-go."""
