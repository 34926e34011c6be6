"""Implements `orchestra fleet`, which installs, upgrades and removes Orchestra on hosts over SSH.

A "fleet" is a set of hosts that form one cluster, and its "inventory" lists them. Each host has the role
"master" (control plane), the role "agent" (node), or both. All code here runs on the user's computer.

Start at `launch.py`, which implements `fleet up`, the command that sets up the cluster. `operation.py` runs a
command's steps on many hosts, and `remote.py` works on one of them. `plans.py` has the decisions that need no
I/O. The subpackages read inventories (`inventory`), run scripts on hosts (`ssh`), and pack the files that
hosts get (`bundles`).
"""
