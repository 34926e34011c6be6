"""The admission plugin for admin access to devices (dynamic resource allocation).

A ResourceClaim with admin access gets devices that other claims are using, as a monitoring agent needs it.
That would let a tenant read other tenants' devices, so an administrator has to allow it for each namespace.
"""

from typing import TYPE_CHECKING, Final, cast

from orchestra.apiserver.admission.contract import CREATE, UPDATE, Request
from orchestra.apiserver.admission.lookups import LookupPlugin
from orchestra.base.errors import invalid
from orchestra.objects.devices import ADMIN_ACCESS_LABEL
from orchestra.objects.kinds import NAMESPACE, RESOURCE_CLAIM, RESOURCE_CLAIM_TEMPLATE
from orchestra.objects.validation.violations import FieldErrors

if TYPE_CHECKING:
    from orchestra.pb import resource

_REFUSAL: Final = (
    f"admin access to devices requires the `{ADMIN_ACCESS_LABEL}: true` label on the containing namespace"
)


class DeviceAdminAccess(LookupPlugin["resource.ResourceClaim | resource.ResourceClaimTemplate"]):
    """Refuses admin access in a new claim, template or allocation, unless the namespace has the label."""

    kinds = (RESOURCE_CLAIM, RESOURCE_CLAIM_TEMPLATE)
    operations = (CREATE, UPDATE)
    subresources = ("", "status")

    async def admit(
        self, request: "Request[resource.ResourceClaim | resource.ResourceClaimTemplate]"
    ) -> None:
        path = _new_admin_access(request)
        if not path:
            return
        namespace = await self._lookups.get(request, NAMESPACE, request.namespace)
        if namespace is None or namespace.metadata.labels.get(ADMIN_ACCESS_LABEL) != "true":
            errors = FieldErrors()
            errors.forbidden(path, _REFUSAL)
            raise invalid(request.kind.kind, request.name, errors.violations)


def _new_admin_access(request: "Request[resource.ResourceClaim | resource.ResourceClaimTemplate]") -> str:
    """Returns the path of a field with which the write asks for admin access, or ""."""
    if request.kind is RESOURCE_CLAIM_TEMPLATE:
        template = cast("resource.ResourceClaimTemplate", request.obj)
        # The specs of both kinds are immutable.
        return _in_spec(template.spec.spec, "spec.spec") if request.old is None else ""
    claim = cast("resource.ResourceClaim", request.obj)
    if request.old is None:
        return _in_spec(claim.spec, "spec")
    if not cast("resource.ResourceClaim", request.old).status.HasField("allocation"):
        for index, result in enumerate(claim.status.allocation.devices.results):
            if result.adminAccess:
                return f"status.allocation.devices.results[{index}].adminAccess"
    return ""


def _in_spec(spec: "resource.ResourceClaimSpec", path: str) -> str:
    for index, device_request in enumerate(spec.devices.requests):
        if device_request.exactly.adminAccess:
            return f"{path}.devices.requests[{index}].exactly.adminAccess"
    return ""
