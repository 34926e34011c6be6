"""The parts of `orchestra fleet` for hosts that are not all on one private network.

A "site" is a group of machines that reach each other without NAT. The "mesh" is the WireGuard network between
the sites, which the agents run. `docs/how-to/sites.md` is the user's guide.

`survey.py` finds out which hosts reach which, and `topology.py` draws the conclusions without I/O.
`joining.py` brings the agents into the mesh, in an order that works. `wireguard.py` supplies wireguard-go.
"""
