"""A TCP and UDP proxy in the agent's process, which serves Services where nftables rules cannot.

`proxy.py` is the entry point. It passes each connection to a node port on to an endpoint of the Service.
"""
