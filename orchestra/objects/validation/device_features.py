"""Kubernetes' rules for the counters, request policies and binding conditions in a ResourceSlice."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.quantity import Quantity
from orchestra.objects.validation.field_checks import with_paths
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import resource

# The most devices in a slice if one of them has taints or consumes counters.
_ADVANCED_DEVICES_MAX: Final = 64
_COUNTER_SETS_MAX: Final = 8
_CONSUMED_SETS_MAX: Final = 2
_COUNTERS_MAX: Final = 32
_TAINTS_MAX: Final = 16
_CONDITIONS_MAX: Final = 4
_VALID_VALUES_MAX: Final = 10


def validate_device_features(errors: FieldErrors, spec: resource.ResourceSliceSpec) -> None:
    if spec.sharedCounters and spec.devices:
        errors.invalid("spec", "", "only one of `sharedCounters` or `devices` is allowed")
    if any(device.taints or device.consumesCounters for device in spec.devices):
        errors.max_items("spec.devices", len(spec.devices), _ADVANCED_DEVICES_MAX)
    errors.max_items("spec.sharedCounters", len(spec.sharedCounters), _COUNTER_SETS_MAX)
    seen = set[str]()
    for path, counter_set in with_paths("spec.sharedCounters", spec.sharedCounters):
        errors.check_required(f"{path}.name", counter_set.name, names.dns_label)
        errors.unique(path, counter_set.name, seen)
        _check_counters(errors, counter_set.counters, f"{path}.counters")
    for path, device in with_paths("spec.devices", spec.devices):
        _check_device(errors, device, path)


def slice_warnings(spec: resource.ResourceSliceSpec) -> list[Violation]:
    """Returns Kubernetes' warnings, and those about the alpha features that Orchestra lacks."""
    warnings = []
    if spec.driver != spec.driver.lower():
        why = f'driver names should be lowercase; "{spec.driver}" contains uppercase characters'
        warnings.append(Violation("spec.driver", why))
    if spec.skipNodeOperations:
        warnings.append(Violation("spec.skipNodeOperations", "it is ignored: nodes always call the driver"))
    if spec.partitionTypeAttribute:
        warnings.append(Violation("spec.partitionTypeAttribute", "it is ignored, and is not checked"))
    for path, device in with_paths("spec.devices", spec.devices):
        if device.nodeAllocatableResources:
            why = "it is ignored: the device takes nothing of the node's resources"
            warnings.append(Violation(f"{path}.nodeAllocatableResources", why))
            break
    for path, device in with_paths("spec.devices", spec.devices):
        if any(consumption.compatibilityGroups for consumption in device.consumesCounters):
            why = "compatibilityGroups are ignored: devices of any groups are allocated together"
            warnings.append(Violation(f"{path}.consumesCounters", why))
            break
    return warnings


def _check_device(errors: FieldErrors, device: resource.Device, path: str) -> None:
    errors.max_items(f"{path}.taints", len(device.taints), _TAINTS_MAX)
    errors.max_items(f"{path}.consumesCounters", len(device.consumesCounters), _CONSUMED_SETS_MAX)
    seen = set[str]()
    for item_path, consumed in with_paths(f"{path}.consumesCounters", device.consumesCounters):
        errors.check_required(f"{item_path}.counterSet", consumed.counterSet, names.dns_label)
        errors.unique(item_path, consumed.counterSet, seen)
        _check_counters(errors, consumed.counters, f"{item_path}.counters")
    _check_binding_conditions(errors, device.bindingConditions, device.bindingFailureConditions, path)
    for name, capacity in sorted(device.capacity.items()):
        if not capacity.HasField("requestPolicy"):
            continue
        policy_path = f"{path}.capacity[{name}].requestPolicy"
        if not device.allowMultipleAllocations:
            errors.forbidden(policy_path, "allowMultipleAllocations must be true")
        # `validate_device` reports an invalid value.
        elif (total := FieldErrors().quantity(path, capacity.value.string)) is not None:
            _check_policy(errors, capacity.requestPolicy, total, policy_path)


def _check_counters(errors: FieldErrors, counters: Mapping[str, resource.Counter], path: str) -> None:
    if not counters:
        errors.required(path)
    errors.max_items(path, len(counters), _COUNTERS_MAX)
    for name, counter in sorted(counters.items()):
        errors.check(path, name, names.dns_label)
        errors.quantity(f"{path}[{name}].value", counter.value.string)


def _check_binding_conditions(
    errors: FieldErrors, success: Sequence[str], failure: Sequence[str], path: str
) -> None:
    lists = {"bindingConditions": success, "bindingFailureConditions": failure}
    for (field, conditions), other in zip(lists.items(), reversed(lists), strict=True):
        errors.max_items(f"{path}.{field}", len(conditions), _CONDITIONS_MAX)
        if lists[other] and not conditions:
            errors.invalid(f"{path}.{field}", None, f"{field} are required to use {other}")
        seen = set[str]()
        for item_path, condition in with_paths(f"{path}.{field}", conditions):
            errors.check(item_path, condition, names.qualified_name)
            errors.unique(item_path, condition, seen)
    of_success = set(success)
    for item_path, condition in with_paths(f"{path}.bindingFailureConditions", failure):
        if condition in of_success:
            errors.invalid(
                item_path, condition, "bindingFailureConditions must not overlap with bindingConditions"
            )


def _check_policy(
    errors: FieldErrors, policy: resource.CapacityRequestPolicy, total: Quantity, path: str
) -> None:
    has_range = policy.HasField("validRange")
    if has_range and policy.validValues:
        errors.forbidden(path, 'cannot specify "validValues" and "validRange" at the same time')
    elif not policy.HasField("default"):
        if has_range or policy.validValues:
            field = "validRange" if has_range else "validValues"
            errors.required(f"{path}.default", f"required when {field} is defined")
    elif (default := errors.quantity(f"{path}.default", policy.default.string)) is not None:
        if has_range:
            _check_range(errors, policy.validRange, default, total, f"{path}.validRange")
        elif policy.validValues:
            _check_values(
                errors, [each.string for each in policy.validValues], default, total, f"{path}.validValues"
            )


def _check_values(
    errors: FieldErrors, texts: Sequence[str], default: Quantity, total: Quantity, path: str
) -> None:
    errors.max_items(path, len(texts), _VALID_VALUES_MAX)
    parsed = (errors.quantity(item_path, text) for item_path, text in with_paths(path, texts))
    values = [each for each in parsed if each is not None]
    if any(later <= earlier for earlier, later in pairwise(values)):
        errors.invalid(path, list(texts), "values must be different, and sorted in ascending order")
    if values and max(values) > total:
        errors.invalid(path, str(max(values)), f"option is larger than capacity value: {total}")
    if default not in values:
        errors.invalid(path, str(default), "default value is not valid according to the requestPolicy")


def _check_range(
    errors: FieldErrors,
    valid: resource.CapacityRequestPolicyRange,
    default: Quantity,
    total: Quantity,
    path: str,
) -> None:
    if not valid.HasField("min"):
        errors.required(f"{path}.min", "required when validRange is defined")
        return
    lowest = errors.quantity(f"{path}.min", valid.min.string)
    highest = errors.quantity(f"{path}.max", valid.max.string) if valid.HasField("max") else None
    step = errors.quantity(f"{path}.step", valid.step.string) if valid.HasField("step") else None
    if lowest is None:
        return
    for field, bound in (("min", lowest), ("max", highest)):
        if bound is not None and bound > total:
            errors.invalid(f"{path}.{field}", str(bound), f"{field} is larger than capacity value: {total}")
    if default < lowest:
        errors.invalid(f"{path}.default", str(default), f"default is less than min: {lowest}")
    if highest is not None and default > highest:
        errors.invalid(f"{path}.default", str(default), f"default is more than max: {highest}")
    if step is None:
        return
    if not step:
        errors.invalid(f"{path}.step", str(step), "must be greater than zero")
        return
    if lowest + step > total:
        errors.invalid(
            f"{path}.step", str(step), f"one step {lowest + step} is larger than capacity value: {total}"
        )
    for value in (default, highest):
        if value is not None and (value - lowest).nanos % step.nanos:
            errors.invalid(
                f"{path}.step",
                str(value),
                f"value is not a multiple of a given step ({step}) from ({lowest})",
            )
