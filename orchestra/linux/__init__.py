"""Linux' networking interfaces that both masters and agents use: netlink, socket filters, ARP and NDP.

The agent builds its pod network with them, and a master holds its virtual IP. Nothing here knows of pods,
Services or network namespaces: each function acts in the namespace of the calling thread.
"""
