"""Implements `orchestra fleet`, which installs, upgrades and removes Orchestra on hosts over SSH.

The "inventory" lists the hosts. Each has the role "master", the role "agent", or both. All code here runs on
the user's computer.

Start at `launch.py`, which implements `fleet up`.
"""
