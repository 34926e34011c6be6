"""Creates pod sandboxes and starts containers.

This is part of the spawner, the process on each node that is the parent of every container, like containerd's
shim. The module `forker` forks a container's process, and the module `child` runs in that process until exec.
"""
