"""Implements `orchestra fleet`, which installs, upgrades and removes Orchestra on hosts over SSH.

The "inventory" lists the hosts. Each has the role "master", the role "agent", or both. All code here runs on
the user's computer.

Start at `launch.py`, which implements `fleet up`. `operation.py` runs a command's steps on many hosts.
`remote.py` reads what is installed on one host, and controls its services. `plans.py` decides the hosts'
roles, settings and restart order. The subpackages read inventories (`inventory`), run scripts on hosts
(`ssh`), and pack the files that hosts get (`bundles`).
"""
