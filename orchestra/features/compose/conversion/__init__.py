"""Converts a Compose project to Kubernetes objects, and plans their update and removal. It does no I/O.

It is called in this order:

1. `plan_builds` lists the images to build.
2. `convert` takes the project and a `Target`, which has the facts about the cluster. It returns the objects
   in the order of applying them, and notes for the user.
3. `plan_update` says which existing objects to delete before and after applying them.

`plan_down` says what `down` removes and keeps. To read the code, start with `converter.py`.
docs/reference/compose.md lists the keys that behave differently from Docker.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from orchestra.features.compose.conversion.builds import ImageBuild, plan_builds
    from orchestra.features.compose.conversion.converter import convert
    from orchestra.features.compose.conversion.labels import (
        NAMESPACE_LABEL,
        PROJECT_LABEL,
        SERVICE_LABEL,
        containers_of,
        label_value,
        namespace_of,
    )
    from orchestra.features.compose.conversion.plans import DownPlan, UpdatePlan, plan_down, plan_update
    from orchestra.features.compose.conversion.result import Conversion, ConvertedService, Level, Note
    from orchestra.features.compose.conversion.target import (
        KINDS_IN_NAMESPACE,
        KINDS_OUTSIDE_NAMESPACE,
        FileInfo,
        Files,
        ImageFacts,
        Target,
    )

__all__ = [
    "KINDS_IN_NAMESPACE",
    "KINDS_OUTSIDE_NAMESPACE",
    "NAMESPACE_LABEL",
    "PROJECT_LABEL",
    "SERVICE_LABEL",
    "Conversion",
    "ConvertedService",
    "DownPlan",
    "FileInfo",
    "Files",
    "ImageBuild",
    "ImageFacts",
    "Level",
    "Note",
    "Target",
    "UpdatePlan",
    "containers_of",
    "convert",
    "label_value",
    "namespace_of",
    "plan_builds",
    "plan_down",
    "plan_update",
]
# The modules that define those names, the cheapest to import first.
_MODULES = ("labels", "target", "result", "builds", "plans", "converter")


def __getattr__(name: str) -> object:
    """Imports a public name at its first use, so that `compose ps` does not load the converter."""
    if name in __all__:
        for each in _MODULES:
            module = import_module(f"{__name__}.{each}")
            if name in vars(module):
                return vars(module)[name]
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
