"""Reads inventories: the files and arguments in which users list the hosts for `orchestra fleet`.

An inventory is a list of command-line arguments, a YAML file in Orchestra's own format, or an Ansible
inventory. Start at `files.py`, which detects the format. `hosts.py` has the resulting data classes.
"""
