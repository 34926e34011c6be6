"""Installs masters and agents on machines, and keeps their processes running.

A master is Orchestra's control plane process, and a node agent runs on each node, like the kubelet.
Throughout this package, a machine's "roles" say which of the two it runs. The command line is the main
caller.

- `local` runs a whole cluster on this machine, for `orchestra up` and for tests. Start at `cluster.py`.
- `fleet` installs and upgrades a cluster on other machines over SSH. Start at `launch.py`.
- `services` runs a master or an agent under the machine's init system. Start at `service.py`.
- `doctor` checks whether a machine is fit to be a master or a node.
- `debian` downloads HAProxy, which serves Ingresses and Gateways, from Debian for machines that have none.
- `static_pods.py` is a helper program that parses the manifests of static pods for an agent.
"""
