"""Decides by IngressClass which Ingresses Orchestra's built-in ingress controller serves."""

from typing import Final

from orchestra.pb import networking

# The name of Orchestra's built-in IngressClass.
OWN_CLASS: Final = "orchestra"
# The spec.controller by which any IngressClass selects the built-in ingress controller.
CONTROLLER: Final = "orchestra.dev/ingress"
# The classes that most Helm charts name, each with the spec.controller of its real controller. Orchestra
# stands in for such a controller until it is installed. It does not create the IngressClass, because Helm
# would then refuse to install the real controller.
STAND_IN_CLASSES: Final = {"nginx": "k8s.io/ingress-nginx", "traefik": "traefik.io/ingress-controller"}
DEFAULT_ANNOTATION: Final = "ingressclass.kubernetes.io/is-default-class"
# If this annotation of an IngressClass is "true", Orchestra serves none of the class's Ingresses.
DISABLED_ANNOTATION: Final = "orchestra.dev/disabled"
# The deprecated annotation that named an Ingress's class before spec.ingressClassName existed.
CLASS_ANNOTATION: Final = "kubernetes.io/ingress.class"


def is_default(ingress_class: networking.IngressClass) -> bool:
    """Whether an IngressClass is marked as the default for Ingresses that name no class."""
    return ingress_class.metadata.annotations.get(DEFAULT_ANNOTATION) == "true"


def is_served(ingress_class: networking.IngressClass) -> bool:
    """Whether Orchestra serves the Ingresses of a class."""
    is_disabled = ingress_class.metadata.annotations.get(DISABLED_ANNOTATION) == "true"
    return ingress_class.spec.controller == CONTROLLER and not is_disabled


def class_of(ingress: networking.Ingress) -> str:
    """Returns the name of an Ingress's class, or "". The deprecated annotation takes precedence."""
    return ingress.metadata.annotations.get(CLASS_ANNOTATION) or ingress.spec.ingressClassName


def served_names(classes: list[networking.IngressClass]) -> frozenset[str]:
    """Returns the class names for which Orchestra serves an Ingress.

    The result includes "", for Ingresses without a class, if there is a default class and Orchestra serves
    every default class. Unless OWN_CLASS is disabled, it includes each of the STAND_IN_CLASSES whose name
    and controller no IngressClass has.
    """
    names = {each.metadata.name for each in classes if is_served(each)}
    if OWN_CLASS in names:
        for name, controller in STAND_IN_CLASSES.items():
            if not any(each.metadata.name == name or each.spec.controller == controller for each in classes):
                names.add(name)
    defaults = [each for each in classes if is_default(each)]
    return frozenset(names | {""} if defaults and all(map(is_served, defaults)) else names)
