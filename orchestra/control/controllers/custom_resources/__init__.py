"""The controllers of CustomResourceDefinitions.

`definitions` has both controllers. One accepts a definition's names and marks it Established, as `plans`
decides. The other deletes the custom objects of a deleted definition.
"""
