"""The semantics of NetworkPolicies, without I/O.

Start with `peers`, which describes the endpoints of connections. The package has two independent uses:

- Enforcement. In the control plane, `compiling` translates each policy into rules whose selectors are
  replaced by groups of IP addresses. `groups` tracks the addresses in each group. `node_needs` decides which
  policies and groups to send to each node, which enforces them.
- Explanation. `verdicts` evaluates the policies for a single connection. The command `orchestra can-reach`
  uses it to tell whether the connection is allowed, and which rule decides.
"""
