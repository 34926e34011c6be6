"""Pure helpers that the plans and controllers of several subjects share.

The plan of a single controller is beside that controller, for example in `workloads/plans`.
"""
