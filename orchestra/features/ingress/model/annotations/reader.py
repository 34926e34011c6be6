"""`AnnotationReader`: parses one Ingress's ingress-nginx annotations, and finds the objects that they name.

The reader collects the messages for the user. A "refusal" means that the Ingress is not served, and that its
paths respond with 503. With a "warning", the Ingress is served.
"""

from collections.abc import Callable, Sequence
from typing import Final, Protocol, TypeVar

from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY, GlobalSettings
from orchestra.features.ingress.model.annotations.values import parse_boolean
from orchestra.features.ingress.model.route_templates import template_from_nginx
from orchestra.objects.kinds import CONFIG_MAP, Kind, ObjectT
from orchestra.objects.network.ingress_classes import class_of
from orchestra.pb import custom, networking

T = TypeVar("T")

NGINX_PREFIX: Final = "nginx.ingress.kubernetes.io"
# An older annotation prefix, which ingress-nginx and several other controllers read.
LEGACY_PREFIX: Final = "ingress.kubernetes.io"
_VALUE_LENGTH_MAX: Final = 1024


class ObjectLookup(Protocol):
    """Finds the cluster's objects. The Ingress is translated again when one of them changes."""

    def get(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Returns an object of a built-in kind, such as a Secret, or None if it does not exist."""
        ...

    def get_traefik(self, kind: str, identifier: str) -> Sequence[custom.CustomObject] | None:
        """Returns the custom resources with an identifier from `traefik.names.identifiers_of`.

        Returns None if their kind is not installed.
        """
        ...


class AnnotationReader:
    """Reads annotations by their names without the prefix, such as "ssl-redirect".

    `objects` is None if only the Ingress itself is checked, as for the warnings that `kubectl apply` prints.
    No other object is then found, and none is reported as missing.
    """

    def __init__(self, ingress: networking.Ingress, objects: ObjectLookup | None) -> None:
        self.ingress = ingress
        self.namespace = ingress.metadata.namespace
        # The IngressClass's name. The classes "nginx" and "traefik" get some of their controller's defaults.
        self.ingress_class = class_of(ingress)
        self.objects = objects
        config_map = objects.get(CONFIG_MAP, *CONFIG_MAP_KEY) if objects is not None else None
        self.global_settings = GlobalSettings(config_map.data if config_map is not None else {})
        # Each message consists of sentences, and has no full stop at its end.
        self.refusals: list[str] = []
        self.warnings: list[str] = []
        # The full key of each annotation, by its name. If both prefixes have a value, NGINX_PREFIX wins.
        self.keys: dict[str, str] = {}
        for key in sorted(ingress.metadata.annotations):
            prefix, _, name = key.rpartition("/")
            has_value = bool(ingress.metadata.annotations[key].strip())
            if prefix in (NGINX_PREFIX, LEGACY_PREFIX) and (has_value or name not in self.keys):
                self.keys[name] = key

    def text(self, name: str) -> str:
        """Returns an annotation without surrounding white space, or "" if it is not set."""
        return self.ingress.metadata.annotations[self.keys[name]].strip() if name in self.keys else ""

    def parse(
        self,
        name: str,
        parser: Callable[[str], T],
        default: T,
        *,
        is_essential: bool = False,
        length_max: int = _VALUE_LENGTH_MAX,
    ) -> T:
        """Returns a parsed annotation, or `default` if it is not set or is invalid.

        An invalid value causes a warning, or a refusal if the annotation `is_essential`. See `values.py` for
        how a parser rejects a value.
        """
        value = self.text(name)
        if not value:
            return default
        try:
            if len(value) > length_max:
                raise ValueError(f"at most {length_max} characters long")
            return parser(value)
        except ValueError as expectation:
            key = self.keys[name]
            if is_essential:
                self.refusals.append(f"The annotation {key} has to be {expectation}")
            else:
                self.warnings.append(f"Orchestra ignores the annotation {key}, which has to be {expectation}")
            return default

    def boolean(self, name: str, default: bool = False, *, is_essential: bool = False) -> bool:
        """Returns an annotation that is "true" or "false"."""
        return self.parse(name, parse_boolean, default, is_essential=is_essential)

    def template(self, text: str, *, has_groups: bool = False) -> str:
        """A parser for a text with nginx's variables, such as `$host`. See `route_templates.py`."""
        constants = {"namespace": self.namespace, "ingress_name": self.ingress.metadata.name}
        return template_from_nginx(text, constants, has_groups=has_groups)

    def referenced(self, name: str, kind: Kind[ObjectT], *, is_essential: bool = True) -> ObjectT | None:
        """Returns the object that an annotation names as NAME or NAMESPACE/NAME, or None.

        A missing object causes a refusal, or a warning unless the annotation `is_essential`. So does an
        object in another namespace, unless the setting allow-cross-namespace-resources is on.
        """
        reference = self.text(name)
        if not reference or self.objects is None:
            return None
        namespace, _, object_name = reference.rpartition("/")
        namespace = namespace or self.namespace
        messages = self.refusals if is_essential else self.warnings
        subject = f'The annotation {self.keys[name]} names the {kind.kind} "{reference[:320]}"'
        if namespace != self.namespace and not self.global_settings.boolean(
            "allow-cross-namespace-resources"
        ):
            messages.append(
                f'{subject} of another namespace. Copy it to the namespace "{self.namespace}", or set '
                f"allow-cross-namespace-resources in the ConfigMap {'/'.join(CONFIG_MAP_KEY)}"
            )
            return None
        found = self.objects.get(kind, namespace, object_name)
        if found is None:
            messages.append(f'{subject}, which does not exist in the namespace "{namespace}"')
        return found
