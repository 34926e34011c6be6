"""The strategy for ResourceClaim."""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects.defaults import set_device_claim_defaults
from orchestra.objects.devices import RESERVATIONS_MAX
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import resource

DOCS = {
    "ResourceClaim": {
        "": "A request for devices, which pods name in spec.resourceClaims.",
        "spec": "The requested devices. It cannot change.",
        "status": "The allocated devices, and the pods that use them.",
    },
    "ResourceClaimStatus": {
        "": "The allocated devices, and the pods that use them.",
        "allocation": "The allocated devices.",
        "devices": "The state of the devices, reported by their drivers.",
        "reservedFor": "The pods that can use the devices.",
    },
}


def _device_of(
    item: resource.AllocatedDeviceStatus | resource.DeviceRequestAllocationResult,
) -> tuple[str, str, str]:
    return item.driver, item.pool, item.device


def _allocated_devices(claim: resource.ResourceClaim) -> set[tuple[str, str, str]]:
    return {_device_of(result) for result in claim.status.allocation.devices.results}


class ResourceClaimStrategy(Strategy[resource.ResourceClaim]):
    """Behaves like Kubernetes' ValidateResourceClaim and ValidateResourceClaimStatusUpdate."""

    metadata_writable_via_status = ()
    has_generation = False
    columns = ("NAME", "STATE", "AGE")
    docs = DOCS

    def set_defaults(self, obj: resource.ResourceClaim) -> None:
        set_device_claim_defaults(obj.spec.devices)

    def warnings(self, obj: resource.ResourceClaim) -> Iterator[Violation]:
        from orchestra.objects.validation.devices import claim_warnings

        return claim_warnings(obj.spec, "spec")

    def validate(self, errors: FieldErrors, obj: resource.ResourceClaim) -> None:
        from orchestra.objects.validation.devices import validate_claim_spec

        validate_claim_spec(errors, obj.spec, path="spec")

    def validate_create(self, errors: FieldErrors, obj: resource.ResourceClaim) -> None:
        from orchestra.objects.validation.devices import compile_claim_selectors

        compile_claim_selectors(errors, obj.spec, path="spec")

    def prepare_status_update(self, new: resource.ResourceClaim, old: resource.ResourceClaim) -> None:
        """Drops the drivers' reports about the devices that the write deallocates."""
        deallocated = _allocated_devices(old) - _allocated_devices(new)
        for device in [each for each in new.status.devices if _device_of(each) in deallocated]:
            new.status.devices.remove(device)

    def validate_update(
        self, errors: FieldErrors, new: resource.ResourceClaim, old: resource.ResourceClaim
    ) -> None:
        if new.spec != old.spec:
            errors.immutable("spec", new.spec)

    def validate_status_update(
        self, errors: FieldErrors, new: resource.ResourceClaim, old: resource.ResourceClaim
    ) -> None:
        """Checks the status. An allocation can be added or removed, but not replaced in one write."""
        from orchestra.objects.validation.devices import validate_allocation, validate_device_status

        status = new.status
        errors.max_items("status.reservedFor", len(status.reservedFor), RESERVATIONS_MAX)
        seen = set[str]()
        for index, consumer in enumerate(status.reservedFor):
            path = f"status.reservedFor[{index}]"
            for field in ("resource", "name", "uid"):
                if not getattr(consumer, field):
                    errors.required(f"{path}.{field}")
            errors.unique(f"{path}.uid", consumer.uid, seen)
        if status.reservedFor and not status.HasField("allocation"):
            errors.forbidden("status.reservedFor", "may not be specified when `allocated` is not set")
        if new.metadata.HasField("deletionTimestamp") and seen - {
            each.uid for each in old.status.reservedFor
        }:
            why = "new entries may not be added while `deletionTimestamp` is set"
            errors.forbidden("status.reservedFor", why)
        was_allocated = old.status.HasField("allocation")
        is_allocated = status.HasField("allocation")
        if was_allocated and is_allocated and status.allocation != old.status.allocation:
            errors.immutable("status.allocation", status.allocation)
        if is_allocated and not was_allocated:
            validate_allocation(errors, new)
        allocated = _allocated_devices(new)
        reported = set[str]()
        for index, device in enumerate(status.devices):
            path = f"status.devices[{index}]"
            if _device_of(device) not in allocated:
                errors.invalid(path, device.device, "must be an allocated device in the claim")
            errors.unique(path, "/".join((*_device_of(device), device.shareID)).rstrip("/"), reported)
            validate_device_status(errors, device, path)

    def table_row(self, obj: resource.ResourceClaim, now_ns: int) -> list[str]:
        is_deleted = obj.metadata.HasField("deletionTimestamp")
        states = ["deleted"] if is_deleted else []
        if obj.status.HasField("allocation"):
            states.append("allocated")
            if obj.status.reservedFor:
                states.append("reserved")
        elif not is_deleted:
            states.append("pending")
        return [obj.metadata.name, ",".join(states), age(obj.metadata, now_ns)]


STRATEGY = ResourceClaimStrategy()
