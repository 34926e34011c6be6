"""The controllers of CustomResourceDefinitions.

`definitions` establishes a definition with the names that `plans` accepts, and deletes the custom objects of
a deleted definition.
"""
