"""Admission plugins that depend on which IngressClasses exist.

Besides its OWN_CLASS, Orchestra serves the classes "nginx" and "traefik" while those controllers are not
installed.
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from orchestra.apiserver.admission.contract import CREATE, UPDATE, Operation, Request
from orchestra.apiserver.admission.lookups import LookupCache, LookupPlugin
from orchestra.objects.exposure.verdicts import EXPOSURE, PUBLIC
from orchestra.objects.kinds import INGRESS, INGRESS_CLASS, NETWORK_POLICY, Kind
from orchestra.objects.network.ingress_classes import (
    CLASS_ANNOTATION,
    CONTROLLER,
    OWN_CLASS,
    class_of,
    is_default,
    served_names,
)
from orchestra.objects.own_names import RESTORER

if TYPE_CHECKING:
    from orchestra.pb import custom, networking

# Returns what the author of an Ingress that Orchestra serves should know about its annotations.
AnnotationWarnings = Callable[["networking.Ingress"], Iterable[str]]

# What Orchestra serves in place of each kind of Traefik's routes.
_REPLACEMENTS: Final = {
    "IngressRoute": "an Ingress, which can name the same Middlewares,",
    "IngressRouteTCP": "a TCPRoute or a TLSRoute",
    "IngressRouteUDP": "a UDPRoute",
}


class DefaultIngressClass(LookupPlugin["networking.Ingress"]):
    """Gives the default IngressClass to a new Ingress that names no class. Of several, the newest wins."""

    kinds = (INGRESS,)

    async def mutate(self, request: "Request[networking.Ingress]") -> None:
        ingress = request.obj
        if ingress.spec.HasField("ingressClassName") or CLASS_ANNOTATION in ingress.metadata.annotations:
            return
        if defaults := await self._lookups.get_all(request, INGRESS_CLASS, only=is_default):
            # OWN_CLASS is meant to be the default only while no other class is. A controller removes its
            # is-default-class annotation, but may not have done so yet.
            others = [each for each in defaults if each.metadata.name != OWN_CLASS] or defaults
            newest = max(others, key=lambda each: each.metadata.creationTimestamp.seconds)
            ingress.spec.ingressClassName = newest.metadata.name


class IngressWarnings(LookupPlugin["networking.Ingress"]):
    """Warns about the annotations of an Ingress that Orchestra serves, and about a class that does not exist.

    Without the second warning, the Ingress would get no address, and no Event to explain why.
    """

    kinds = (INGRESS,)
    operations = (CREATE, UPDATE)

    def __init__(self, lookups: LookupCache, of_annotations: AnnotationWarnings) -> None:
        super().__init__(lookups)
        self._of_annotations = of_annotations

    async def admit(self, request: "Request[networking.Ingress]") -> None:
        name = class_of(request.obj)
        if not name:
            return
        # Most Ingresses have the built-in class, which needs no lookup.
        classes = [] if name == OWN_CLASS else await self._lookups.list_uncached(INGRESS_CLASS)
        served = served_names(classes)
        if name == OWN_CLASS or name in served:
            for message in self._of_annotations(request.obj):
                request.warn_if_stored(message)
            return
        _refuse_unenforced(request, name)
        # A dry run gets no warning: the user may be applying the IngressClass together with the Ingress, and
        # a dry run does not store the class. The deprecated annotation needs no IngressClass.
        is_new_name = request.old is None or name != class_of(request.old)
        needs_class = is_new_name and not request.dry_run and name == request.obj.spec.ingressClassName
        if needs_class and OWN_CLASS in served and all(each.metadata.name != name for each in classes):
            request.warn_if_stored(
                f'The IngressClass "{name}" does not exist. To have Orchestra serve this Ingress, use the '
                f'class "{OWN_CLASS}", or create "{name}" with the controller {CONTROLLER}'
            )


class PolicyForOtherController(LookupPlugin["networking.NetworkPolicy"]):
    """Warns about a NetworkPolicy that admits ingress-nginx or Traefik, while Orchestra stands in for it."""

    kinds = (NETWORK_POLICY,)
    operations = (CREATE, UPDATE)

    async def admit(self, request: "Request[networking.NetworkPolicy]") -> None:
        from orchestra.objects.traffic.other_controllers import admitted_class, advice_for

        class_name = admitted_class(request.obj)
        if class_name and class_name in served_names(await self._lookups.list_uncached(INGRESS_CLASS)):
            request.warn_if_stored(advice_for(request.obj.metadata.name, class_name))


class UnservedTraefikRoute(LookupPlugin["custom.CustomObject"]):
    """Warns that nothing serves an IngressRoute, while Orchestra stands in for Traefik."""

    operations = (CREATE, UPDATE)

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        is_route = kind.group in ("traefik.io", "traefik.containo.us") and kind.kind in _REPLACEMENTS
        return is_route and super().wants(kind, operation, subresource)

    async def admit(self, request: "Request[custom.CustomObject]") -> None:
        if "traefik" in served_names(await self._lookups.list_uncached(INGRESS_CLASS)):
            kind = request.kind.kind
            request.warn_if_stored(
                f"Orchestra does not serve {kind}s, and Traefik has no IngressClass here. Write "
                f"{_REPLACEMENTS[kind]} instead, or install Traefik"
            )


def _refuse_unenforced(request: "Request[networking.Ingress]", class_name: str) -> None:
    """Refuses a protection that another controller's class would ignore. A stored one gets a warning."""
    from orchestra.objects.network.sign_in import SIGN_IN

    annotations = request.obj.metadata.annotations
    old = request.old
    stored = old.metadata.annotations if old is not None and class_of(old) == class_name else {}
    for key in (SIGN_IN, EXPOSURE):
        if key not in annotations or annotations[key] == PUBLIC:
            continue
        why = (
            f'Only Orchestra\'s own proxy enforces {key}. The controller of the class "{class_name}" '
            "ignores it, and serves the application to everybody"
        )
        if stored.get(key) != annotations[key] and request.write_options.manager not in ("", RESTORER):
            # A private Ingress that was deleted comes back as private, even without the annotation.
            remedy = f"set the annotation to {PUBLIC}" if key == EXPOSURE else "remove the annotation"
            raise request.forbidden(f"{why}. Use the class {OWN_CLASS}, or {remedy}")
        request.warn_if_stored(why)
