"""Pure helpers about pods and owner references that several controllers share.

The package is named `plans` because controllers use it to work out their changes before they write anything.
Pure code that only one controller needs is beside that controller, for example in `workloads/plans`.
"""
