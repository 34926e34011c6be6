"""Decides what the garbage collector, the pod garbage collector and the namespace controller delete next."""
