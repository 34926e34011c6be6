"""Kubernetes' object model without a server: kinds, manifests, defaults, validation, patches, selectors.

The package does no I/O and uses no clock and no randomness; callers pass in the time and random values. So
the masters, the agents, the command line and the tests that simulate a cluster share one definition of every
rule. Objects are protobuf messages.

Start with `kinds` (the names of the kinds), `strategies` (one module for each kind, with its defaults and
validation) and `generic` (which applies a strategy to an object of any kind). `codec` converts objects to and
from JSON.
"""
