"""Checks whether a machine is fit to be a master or a node, and suggests remedies.

`orchestra doctor` checks the local machine, and `orchestra fleet up` each of its hosts. The shell script in
`script.py` prints the properties of a machine, its "facts", and `facts.py` parses them. Pure functions then
evaluate the facts, and return problems. Start at `host.py`, which has
the checks of a single machine.
"""
