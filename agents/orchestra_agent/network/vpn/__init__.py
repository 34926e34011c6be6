"""The gateway of the VPN, through which laptops and phones reach Services with a standard WireGuard client.

The leading master chooses one node as the gateway, and sends its agent the clients and the Services that each
may reach. `gateway.py` keeps the WireGuard
device and the nftables table current, `destinations.py` looks up the Services' addresses, `table.py`
generates the rules, `routes.py` writes the routes, and `files.py` stores the key and the configuration.
"""
