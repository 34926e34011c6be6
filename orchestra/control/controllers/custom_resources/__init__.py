"""The controllers of CustomResourceDefinitions.

The module `definitions` has both controllers. One sets a definition's conditions NamesAccepted and
Established, as computed by the module `plans`. The other deletes the custom objects of a deleted definition.
"""
