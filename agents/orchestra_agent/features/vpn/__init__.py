"""The gateway of the VPN, through which laptops and phones reach Services and routes with WireGuard.

The leader chooses one node as the gateway, and sends its agent the clients and the Services that each may
reach. Start reading at `gateway.py`. See docs/how-to/vpn.md.
"""
