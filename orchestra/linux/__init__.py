"""The Linux networking interfaces that both masters and agents use: netlink, socket filters, ARP and NDP.

The node agent builds its pod network with them. A master (a control-plane server) uses them for the virtual
IP, an address that moves to another master when its holder fails. Each function acts in the network namespace
of the calling thread. Start reading at `netlink.py`, and then `rtnetlink.py`.
"""
