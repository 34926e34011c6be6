"""The names by which users choose Orchestra's own ingress controller."""

from typing import Final

from orchestra.pb import networking

OWN_CLASS: Final = "orchestra"
CONTROLLER: Final = "orchestra.dev/ingress"
DEFAULT_ANNOTATION: Final = "ingressclass.kubernetes.io/is-default-class"
# With "true" on a class, Orchestra serves none of its Ingresses.
DISABLED_ANNOTATION: Final = "orchestra.dev/disabled"
# Named an Ingress's class before spec.ingressClassName did.
CLASS_ANNOTATION: Final = "kubernetes.io/ingress.class"


def is_default(ingress_class: networking.IngressClass) -> bool:
    """Whether a class is for the Ingresses that name none."""
    return ingress_class.metadata.annotations.get(DEFAULT_ANNOTATION) == "true"


def is_served(ingress_class: networking.IngressClass) -> bool:
    """Whether Orchestra serves the Ingresses of a class."""
    is_disabled = ingress_class.metadata.annotations.get(DISABLED_ANNOTATION) == "true"
    return ingress_class.spec.controller == CONTROLLER and not is_disabled


def class_of(ingress: networking.Ingress) -> str:
    """The name of an Ingress's class, "" if it has none. The old annotation comes first."""
    return ingress.metadata.annotations.get(CLASS_ANNOTATION) or ingress.spec.ingressClassName


def served_names(classes: list[networking.IngressClass]) -> frozenset[str]:
    """The values of `class_of` that make an Ingress Orchestra's own."""
    names = {each.metadata.name for each in classes if is_served(each)}
    defaults = [each for each in classes if is_default(each)]
    return frozenset(names | {""} if defaults and all(map(is_served, defaults)) else names)
