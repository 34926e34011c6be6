"""The pure pod logic: `spec` computes the settings of containers from a pod's manifest, and `lifecycle`
decides when to start and stop them.
"""
