"""The status of Services with published ports, which answer at their own port numbers on every node.

The nodes' agents serve the ports, and each reports which ones are unavailable. The pure `plan.py` turns the
reports into the Service's addresses and its condition PortsPublished. See docs/how-to/load-balancers.md.
"""
