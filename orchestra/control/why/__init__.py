"""Finds why a pod gets no node and what would help, for `orchestra why` and for the masters."""
