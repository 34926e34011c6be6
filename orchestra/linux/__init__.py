"""The Linux networking interfaces that both masters and agents use: netlink, socket filters, ARP and NDP.

Each function acts in the network namespace of the calling thread.
"""
