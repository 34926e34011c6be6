"""The labels by which `orchestra push` tells nodes how to run an image, and their values."""

from typing import Final

BASE: Final = "orchestra.dev/base"
NODE: Final = "node"
BUILT_BY: Final = "orchestra.dev/built-by"
PUSH: Final = "push"
