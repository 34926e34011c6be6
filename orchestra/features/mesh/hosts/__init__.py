"""The parts of `orchestra fleet` for hosts that are not all on one private network.

A "site" is a group of machines that reach each other without NAT. The "mesh" is the WireGuard network between
the sites, which the agents run. `docs/how-to/sites.md` is the user's guide. Start at `survey.py`.
"""
