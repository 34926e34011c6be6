"""The controllers and the scheduler: the part of the control plane that acts on the stored API objects.

It runs only on the leader.
"""
