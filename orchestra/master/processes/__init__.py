"""A master as several processes: the store, the control plane, and any number that serve the API.

The first process keeps the store and the listening socket. It starts the others, which are masters whose
store is a link to it. A master loads this package only when it splits.
"""
