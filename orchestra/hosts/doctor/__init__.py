"""Checks whether a machine is fit to be a master (control plane) or a node, and suggests remedies.

`orchestra doctor` checks the local machine. `orchestra fleet up`, which installs a cluster on several hosts
over SSH, checks each host first. The shell script in `script.py` prints the properties of a machine, its
"facts", and `facts.py` parses them. Pure functions then evaluate the facts, and return "findings": each is a
problem with its remedy. Start at `host.py`, which has the checks of a single machine.
"""
