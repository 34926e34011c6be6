"""The cluster-wide settings of the built-in ingress controller, with the keys of ingress-nginx's ConfigMap.

Only administrators write the ConfigMap, so a setting may grant what an annotation may not. Some settings are
defaults for annotations, and are read for each Ingress. Others configure the proxy's ports (`ProxyOptions` in
`routes_v1.proto`).
"""

from collections.abc import Callable, Mapping
from typing import Final, TypeVar

from orchestra.features.ingress.model.annotations.values import parse_boolean

T = TypeVar("T")

# The namespace and the name of the ConfigMap. It need not exist.
CONFIG_MAP_KEY: Final = ("kube-system", "orchestra-ingress")


class GlobalSettings:
    """Reads the ConfigMap's data, and collects a message for each invalid value that is read."""

    def __init__(self, data: Mapping[str, str]) -> None:
        self.data = data
        # By the setting's name: what its value has to be.
        self.invalid: dict[str, str] = {}

    def text(self, name: str) -> str:
        """Returns a setting without surrounding white space, or "" if it is not set."""
        return self.data.get(name, "").strip()

    def parse(self, name: str, parser: Callable[[str], T], default: T) -> T:
        """Returns a parsed setting, or `default` if it is not set or is invalid.

        A caller that must fail closed checks `name in invalid` afterwards.
        """
        value = self.text(name)
        if not value:
            return default
        try:
            return parser(value)
        except ValueError as expectation:
            self.invalid[name] = str(expectation)
            return default

    def boolean(self, name: str, default: bool = False) -> bool:
        """Returns a setting that is "true" or "false"."""
        return self.parse(name, parse_boolean, default)
