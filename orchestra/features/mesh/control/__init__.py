"""The masters' side of clusters that span sites: each node's site, and the members of the WireGuard mesh.

- `assigner.py` gives each registering node its site, as `placement.py` decides. Every cluster uses these two.
- `manager.py` stores the members, as `members.py` decides, and sends them to the agents. It is loaded only
  while the cluster needs a mesh.
- `administration.py` serves `orchestra mesh`. `switching.py` decides whether the encryption may change, and
  `findings.py` explains what is wrong with a mesh.

The agents' side is `orchestra_agent.features.mesh`.
"""
