"""Enforces NetworkPolicies in nftables. The agent imports it when its node gets the first policy."""
