"""Implements Services in the kernel, like kube-proxy's nftables mode. Start at `base_rules.py`."""
