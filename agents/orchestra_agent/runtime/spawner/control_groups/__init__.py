"""The cgroups of pods and containers: resource limits, usage and device access. Start reading at
`cgroups`.
"""
