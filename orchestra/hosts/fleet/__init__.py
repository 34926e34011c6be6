"""Implements `orchestra fleet`, which installs, upgrades and removes Orchestra on hosts over SSH.

A "fleet" is a set of hosts that form one cluster, and its "inventory" lists them. Each host has the role
"master" (control plane), the role "agent" (node), or both. All code here runs on the user's computer.

Start at `launch.py`, which implements `fleet up`, the command that sets up the cluster. `operation.py` runs a
command's steps on many hosts. `remote.py` reads what is installed on one host, and controls its services.
`plans.py` decides the hosts' roles, settings and restart order. The subpackages read inventories
(`inventory`), run scripts on hosts (`ssh`), and pack the files that hosts get (`bundles`).
"""
