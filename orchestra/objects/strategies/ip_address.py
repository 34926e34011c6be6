"""The strategy for IPAddress."""

from ipaddress import ip_address

from orchestra.objects import names
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.addresses import ip_problem
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import networking

DOCS = {
    "IPAddress": {
        "": "Records that an address is in use, so that no other service gets it. Its name is the address.",
        "spec": "The owner of the address.",
    },
    "IPAddressSpec": {"": "The owner of the address.", "parentRef": "The owning object, usually a service."},
}


class IPAddressStrategy(Strategy[networking.IPAddress]):
    """The name must be canonical, so that an address has only one store key."""

    # `validate` restricts the name further, to an IP address.
    name_syntax = "path_segment"
    has_generation = False
    columns = ("NAME", "PARENTREF")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: networking.IPAddress) -> None:
        name = obj.metadata.name
        parent = obj.spec.parentRef
        if errors.check("metadata.name", name, ip_problem) and str(ip_address(name)) != name:
            errors.invalid("metadata.name", name, f'must be in canonical form ("{ip_address(name)}")')
        errors.check_required("spec.parentRef.resource", parent.resource, names.path_segment)
        errors.check_required("spec.parentRef.name", parent.name, names.path_segment)
        errors.check("spec.parentRef.namespace", parent.namespace, names.path_segment)
        if parent.group:
            errors.check("spec.parentRef.group", parent.group, names.dns_subdomain)

    def validate_update(
        self, errors: FieldErrors, new: networking.IPAddress, old: networking.IPAddress
    ) -> None:
        if new.spec.parentRef != old.spec.parentRef:
            errors.immutable("spec.parentRef", new.spec.parentRef)

    def table_row(self, obj: networking.IPAddress, now_ns: int) -> list[str]:
        return [obj.metadata.name, parent_text(obj)]


def parent_text(obj: networking.IPAddress) -> str:
    """Formats the reference to the address's owner, as in `services/default/web`."""
    parent = obj.spec.parentRef
    resource = ".".join(filter(None, (parent.resource, parent.group)))
    return "/".join(filter(None, (resource, parent.namespace, parent.name)))


STRATEGY = IPAddressStrategy()
