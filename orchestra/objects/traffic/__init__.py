"""The semantics of NetworkPolicies, without I/O.

Start with `peers.py`, which describes what can connect: pods, nodes, and addresses outside the cluster. The
package has two independent uses:

- Enforcement. In the control plane, `compiling.py` translates each policy into rules, and replaces each
  selector by a "group", the set of IP addresses that it selects. `groups.py` keeps these sets up to date.
  `node_needs.py` decides which policies and groups each node needs in order to filter its pods' traffic.
- Explanation. `verdicts.py` evaluates the policies for a single connection, for `orchestra can-reach`.
"""
