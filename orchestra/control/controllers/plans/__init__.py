"""Pure helpers about pods and owner references that several controllers share.

A *plan* is a controller's decision, computed by a pure function from cached objects. The plans of a single
controller are beside that controller, for example in `workloads/plans`.
"""
