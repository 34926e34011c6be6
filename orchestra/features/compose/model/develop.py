"""The types of a service's `develop` section in the Compose model: the rules of `docker compose watch`.

The package's docstring says which keys are present.
"""

from typing import Required, TypedDict

from orchestra.features.compose.model.common import Hook


class WatchRule(TypedDict, total=False):
    path: Required[str]
    action: Required[str]
    target: str
    exec: Hook
    include: list[str]
    ignore: list[str]
    initial_sync: bool


class Develop(TypedDict, total=False):
    watch: list[WatchRule]
