"""The labels by which `orchestra push` tells nodes how to run an image, and their values."""

from typing import Final

BASE: Final = "orchestra.dev/base"
NODE: Final = "node"
BUILT_BY: Final = "orchestra.dev/built-by"
PUSH: Final = "push"
# Where a container looks for programs unless its image says otherwise, and pushed packages for python3.
DEFAULT_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# On an index: it has an image for each kind of node that the cluster had, so another push may add one.
BUILT_FOR: Final = "orchestra.dev/built-for"
NODES: Final = "nodes"
# Nodes have these labels. On an image, and on its entry in an index, they say what its packages need.
PYTHON: Final = "orchestra.dev/python"
LIBC: Final = "orchestra.dev/libc"
# Only nodes with 32-bit Arm programs have this label.
VARIANT: Final = "orchestra.dev/arch-variant"
