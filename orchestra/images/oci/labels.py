"""The labels and annotations by which `orchestra push` tells nodes how to run an image, and their values.

By default a pushed image has no base image: it sees the node's programs and libraries, and uses
the node's Python and C library. So nodes publish the versions that they have, and images name what they need.
"""

from typing import Final

# The image label BASE has the value NODE if the image runs with the node's programs and libraries.
BASE: Final = "orchestra.dev/base"
NODE: Final = "node"
# The image label BUILT_BY has the value PUSH if `orchestra push` has assembled the image.
BUILT_BY: Final = "orchestra.dev/built-by"
PUSH: Final = "push"
# A node removes an image with this label when no pod has used it for that many seconds.
KEEP_SECONDS: Final = "orchestra.dev/keep-seconds"
# Not a label: the environment variable PATH of a container whose image sets none.
DEFAULT_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# BUILT_FOR is an annotation of an OCI image index. It has the value NODES if the user named no platforms, so
# that `orchestra push` built for the nodes that the cluster had at that time. A node of another platform that
# joins later finds no image for itself in the index. Its error message then advises pushing again.
BUILT_FOR: Final = "orchestra.dev/built-for"
NODES: Final = "nodes"
# As labels of a Node, these give the versions of its Python and its C library. On an image, and on the
# image's entry in an OCI index, they give the versions that the image's Python packages need.
PYTHON: Final = "orchestra.dev/python"
LIBC: Final = "orchestra.dev/libc"
# A node label with the Arm version, such as v7. Only nodes with a 32-bit Arm userland have it.
VARIANT: Final = "orchestra.dev/arch-variant"
