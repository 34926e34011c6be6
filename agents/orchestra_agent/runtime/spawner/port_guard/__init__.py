"""The port guard: keeps other machines from the ports of a pod that shares the machine's network.

It needs no privilege, namespace or other program. A seccomp filter (`interception`) suspends each bind(2) and
listen(2) of the pod. The spawner (`guard`) borrows the socket, makes the kernel drop the packets of all
clients that the agent's rules do not admit (`socket_filters`), and lets the call continue. So programs keep
their addresses and ports, and no traffic passes through the spawner.

It protects a pod from the network, and not the network from a pod: a program that wants to be reached can
remove the filter, as it can connect to anybody.
"""
