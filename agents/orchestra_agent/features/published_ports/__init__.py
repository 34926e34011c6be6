"""Published ports: serves a Service at its own port numbers on the machine's addresses, as Docker does.

`objects/network/published_ports.py` says which Services ask for that.
See docs/how-to/load-balancers.md#publish-ports-on-every-node.

Each address gets its own socket or nftables rule, and no wildcard address is used. So a port can be shared
with a program that listens on only one address, as systemd-resolved does on 127.0.0.53 for port 53.
"""
