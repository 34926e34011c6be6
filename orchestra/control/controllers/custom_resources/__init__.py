"""The controllers of CustomResourceDefinitions.

The module `definitions` has both controllers. One accepts a definition's names and marks it Established; the
module `plans` makes those decisions. The other deletes the custom objects of a deleted definition.
"""
