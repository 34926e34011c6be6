"""The controllers of CustomResourceDefinitions.

The module `definitions` has two controllers. One sets the conditions NamesAccepted and Established of each
CustomResourceDefinition. The other deletes the custom objects of a definition that is being deleted. The
module `plans` has the pure functions that compute those conditions.
"""
