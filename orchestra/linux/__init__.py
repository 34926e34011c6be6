"""The Linux networking interfaces that both masters and agents use: netlink, socket filters, ARP and NDP.

The node agent builds its pod network with them. A master (a control-plane server) uses them to hold a
floating IP address, which moves to another master if this one fails. Each function acts in the network
namespace of the calling thread. Start reading at `netlink.py`, and then `rtnetlink.py`.
"""
