"""Pure helpers about pods and owner references that several controllers share.

Pure code that only one controller needs is beside that controller, for example in `workloads/plans`.
"""
