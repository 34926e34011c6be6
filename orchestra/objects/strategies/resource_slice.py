"""The strategy for ResourceSlice."""

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import time_from_ns
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import resource

DOCS = {
    "ResourceSlice": {
        "": "Devices that a driver publishes, which are available on one node or on several.",
        "spec": "The devices and their location.",
    },
    "ResourceSliceSpec": {
        "": "The devices and their location.",
        "allNodes": "Whether all nodes can access the devices.",
        "devices": "The devices, with their attributes and capacity.",
        "driver": "The driver that publishes the devices.",
        "nodeName": "The node of the devices.",
        "nodeSelector": "The nodes that can access the devices.",
        "pool": "The pool that the slice is part of.",
    },
}
_DEVICES_MAX = 128
# The fields that specify which nodes can access the devices. Exactly one must be set.
_NODE_SELECTION_FIELDS = ("nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection")


def _validate_device_nodes(
    errors: FieldErrors, device: resource.Device, path: str, *, is_per_device: bool
) -> None:
    """Checks that a device names its nodes if, and only if, its slice has perDeviceNodeSelection."""
    from orchestra.objects.validation.pod.affinity import validate_node_selector

    count = sum((bool(device.nodeName), device.HasField("nodeSelector"), device.allNodes))
    fields = "`nodeName`, `nodeSelector`, or `allNodes`"
    if is_per_device and count != 1:
        errors.required(path, f"exactly one of {fields} is required when `perDeviceNodeSelection` is set")
    elif count and not is_per_device:
        errors.forbidden(path, f"{fields} can only be set if `perDeviceNodeSelection` is set")
    if device.HasField("nodeSelector"):
        validate_node_selector(errors, device.nodeSelector, f"{path}.nodeSelector")


class ResourceSliceStrategy(Strategy[resource.ResourceSlice]):
    """The driver, the pool's name and nodeName are immutable."""

    columns = ("NAME", "NODE", "DRIVER", "POOL", "AGE")
    docs = DOCS

    def prepare_create(self, obj: resource.ResourceSlice, now_ns: int) -> None:
        self.prepare_update(obj, resource.ResourceSlice(), now_ns)

    def prepare_update(self, new: resource.ResourceSlice, old: resource.ResourceSlice, now_ns: int) -> None:
        """Defaults the timeAdded of taints, from which tolerationSeconds count. A known taint keeps its."""
        added = {
            (device.name, taint.key, taint.value, taint.effect): taint.timeAdded
            for device in old.spec.devices
            for taint in device.taints
            if taint.HasField("timeAdded")
        }
        for device in new.spec.devices:
            for taint in device.taints:
                if not taint.HasField("timeAdded"):
                    key = device.name, taint.key, taint.value, taint.effect
                    taint.timeAdded.CopyFrom(added.get(key, time_from_ns(now_ns)))

    def warnings(self, obj: resource.ResourceSlice) -> list[Violation]:
        from orchestra.objects.validation.device_features import slice_warnings

        return slice_warnings(obj.spec)

    def validate(self, errors: FieldErrors, obj: resource.ResourceSlice) -> None:
        from orchestra.objects.validation.device_features import validate_device_features
        from orchestra.objects.validation.devices import validate_device, validate_driver, validate_taint
        from orchestra.objects.validation.pod.affinity import validate_node_selector

        spec = obj.spec
        validate_driver(errors, "spec.driver", spec.driver)
        if not spec.pool.name:
            errors.required("spec.pool.name")
        for part in filter(None, spec.pool.name.split("/")):
            errors.check("spec.pool.name", part, names.dns_subdomain)
        errors.at_least("spec.pool.generation", spec.pool.generation, minimum=0)
        if spec.pool.resourceSliceCount <= 0:
            errors.invalid(
                "spec.pool.resourceSliceCount", spec.pool.resourceSliceCount, "must be greater than zero"
            )
        set_fields = [
            field.name for field, value in spec.ListFields() if field.name in _NODE_SELECTION_FIELDS and value
        ]
        if not set_fields:
            errors.required(
                "spec",
                f"exactly one of {', '.join(f'`{name}`' for name in _NODE_SELECTION_FIELDS)} is required",
            )
        elif len(set_fields) > 1:
            errors.invalid("spec", set_fields, "exactly one of them is required, but multiple fields are set")
        if spec.HasField("nodeSelector"):
            validate_node_selector(errors, spec.nodeSelector, "spec.nodeSelector")
            if (count := len(spec.nodeSelector.nodeSelectorTerms)) > 1:
                why = "must have exactly one node selector term"
                errors.invalid("spec.nodeSelector.nodeSelectorTerms", count, why)
        errors.check_if_set("spec", spec, "nodeName", names.dns_subdomain)
        if len(spec.devices) > _DEVICES_MAX:
            errors.too_many("spec.devices", len(spec.devices), _DEVICES_MAX)
        seen = set[str]()
        for index, device in enumerate(spec.devices):
            path = f"spec.devices[{index}]"
            if errors.check(f"{path}.name", device.name, names.dns_label):
                errors.unique(f"{path}.name", device.name, seen)
            validate_device(errors, device, path)
            _validate_device_nodes(errors, device, path, is_per_device=spec.perDeviceNodeSelection)
            for number, taint in enumerate(device.taints):
                validate_taint(errors, taint, f"{path}.taints[{number}]")
        validate_device_features(errors, spec)

    def validate_update(
        self, errors: FieldErrors, new: resource.ResourceSlice, old: resource.ResourceSlice
    ) -> None:
        if new.spec.driver != old.spec.driver:
            errors.immutable("spec.driver", new.spec.driver)
        if new.spec.pool.name != old.spec.pool.name:
            errors.immutable("spec.pool.name", new.spec.pool.name)
        if new.spec.nodeName != old.spec.nodeName:
            errors.immutable("spec.nodeName", new.spec.nodeName)

    def table_row(self, obj: resource.ResourceSlice, now_ns: int) -> list[str]:
        spec = obj.spec
        return [obj.metadata.name, spec.nodeName, spec.driver, spec.pool.name, age(obj.metadata, now_ns)]


STRATEGY = ResourceSliceStrategy()
