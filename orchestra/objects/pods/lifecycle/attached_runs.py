"""The annotations of a pod that a client creates in order to attach to it, as `run` commands do."""

from typing import Final

# Names a container that awaits its first client. Attached clients may also send signals to that container.
AWAIT_ATTACH: Final = "orchestra.dev/await-attach"
# How long such a container, or one with stdinOnce, keeps its output and its exit for its first client.
AWAIT_ATTACH_SECONDS: Final = 10.0
