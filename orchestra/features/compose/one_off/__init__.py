"""Converts a service for `compose run`, which runs a command in a *one-off* pod. It does no I/O.

`overrides` applies the command's flags to the project, which is then converted as usual. `objects` makes the
pod from the service's template. The pod lacks the service's label, so it is not one of the replicas.
"""
