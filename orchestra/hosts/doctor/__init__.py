"""Checks whether a machine is fit to be a master (control plane) or a node, and suggests remedies.

`orchestra doctor` checks the local machine, and `orchestra fleet up` checks each host before it installs
anything. The shell script in `script.py` collects a machine's facts, and `facts.py` parses them. Pure
functions then evaluate the facts, and return "findings": each is a problem with its remedy. Start at
`host.py`, which has the checks of a single machine.
"""
