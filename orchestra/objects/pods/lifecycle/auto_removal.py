"""The annotations that have a finished pod, or the Services that it owns, deleted."""

from typing import Final

# With the value "true", the pod is deleted once it has finished.
AUTO_REMOVE: Final = "orchestra.dev/auto-remove"
# The names of Services that the pod owns, separated by commas. They are deleted as soon as it has finished.
OWN_SERVICES: Final = "orchestra.dev/own-services"
