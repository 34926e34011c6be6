"""Kubernetes' object model without a server: kinds, manifests, defaults, validation, patches, selectors.

The package does no I/O and uses no clock and no randomness; callers pass in the time and random values. So
the masters (control plane servers), the node agents (kubelets), the command line and the tests that simulate
a cluster share one definition of every rule. The fields of each kind are listed only in its protobuf message.

Start with `kinds` (the names of the kinds), `strategies` (a module with the rules of each kind) and `generic`
(which applies those rules to an object of any kind). `codec` converts objects to and from JSON.
"""
