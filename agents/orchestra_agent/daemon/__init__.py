"""Assembles the node agent (Orchestra's kubelet): creates its components, connects them, and shuts them down.

`parts.py` connects the components, and `agent.py` in the package above runs them. `master_handler.py` and
`updates.py` apply what the master (a control plane server) sends, and `reporter.py` and `node_status.py`
report back. `persistence.py` and `local_store.py` save the node's pods on disk, so that it can start them
after a reboot while no master is reachable. `reset.py` and `cleanup.py` remove what an agent has left on a
machine; the command line calls them while no agent runs.
"""
