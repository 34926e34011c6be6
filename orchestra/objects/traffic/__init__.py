"""The semantics of NetworkPolicies, without I/O.

Start with `peers`, which describes the endpoints of connections. The package has two independent uses:

- Enforcement. On the leading master, `compiling` translates each policy into rules over groups of addresses,
  and `node_needs` and `groups` compute the updates that each node's agent needs.
- Explanation. `verdicts` evaluates the policies for a single connection. The command `orchestra can-reach`
  uses it to tell whether the connection is allowed, and which rule decides.
"""
