"""Thin access to the kernel: netlink and network namespaces. It knows nothing of pods or Services."""
