"""The cgroups of pods and containers: resource limits, usage and device access.

This is part of the spawner, the process on each node that is the parent of every container. Start reading at
the module `cgroups`.
"""
