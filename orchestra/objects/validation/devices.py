"""Validation rules for dynamic resource allocation (DRA), which the kinds of resource.k8s.io share.

They cover ResourceClaims and their templates, DeviceClasses, ResourceSlices and DeviceTaintRules.
Source: Kubernetes' pkg/apis/resource/validation.

Each rule adds its findings to `errors`. A syntax check, such as `names.dns_label`, returns an error message,
or None for a valid value. `errors.check` runs one, and returns whether the value has passed.

`errors.lenient` collects errors that Orchestra's release 0.4.0 did not check for. Over the Kubernetes REST
API, such an error fails the write. Over Orchestra's own gRPC API it only warns, so old manifests still work.
"""

import re
from collections.abc import Sequence

from orchestra.objects import names
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import resource

# The most requests in a claim. It is also the limit on constraints, configurations and selectors.
_REQUESTS_MAX = 32
_SUBREQUESTS_MAX = 8
# The longest CEL expression. It is also the limit on a driver's opaque parameters.
_EXPRESSION_BYTES_MAX = 10 * 1024
# The most attributes and capacities of a device, counted together.
_ATTRIBUTES_MAX = 32
# The longest string or version in a device's attribute.
_VALUE_LENGTH_MAX = 64
_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,31}")
_VERSION = re.compile(r"(0|[1-9][0-9]*)(\.(0|[1-9][0-9]*)){2}(-[-.0-9A-Za-z]+)?(\+[-.0-9A-Za-z]+)?")
# The effects of a device taint. "None" is a valid effect, unlike for a node's taint.
_EFFECTS = ("NoExecute", "NoSchedule", "None")
_ONE_REQUEST_TYPE_ERROR = "exactly one of `exactly` or `firstAvailable` is required"
_UNKNOWN_REQUEST_ERROR = (
    "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"
)


def validate_taint(errors: FieldErrors, taint: resource.DeviceTaint, path: str) -> None:
    """Checks a device taint."""
    errors.check_required(f"{path}.key", taint.key, names.qualified_name)
    errors.check(f"{path}.value", taint.value, names.label_value)
    errors.one_of(f"{path}.effect", taint.effect, _EFFECTS, optional=False)


def validate_claim_spec(errors: FieldErrors, spec: resource.ResourceClaimSpec, path: str) -> None:
    """Checks the spec of a ResourceClaim, or of the claim in a ResourceClaimTemplate."""
    devices = spec.devices
    devices_path = f"{path}.devices"
    if len(devices.requests) > _REQUESTS_MAX:
        errors.too_many(f"{devices_path}.requests", len(devices.requests), _REQUESTS_MAX)
    for field in ("constraints", "config"):
        errors.lenient.max_items(f"{devices_path}.{field}", len(getattr(devices, field)), _REQUESTS_MAX)
    # The names that constraints and configurations may refer to. `errors.unique` adds each name to the set.
    request_names = set[str]()
    for index, request in enumerate(devices.requests):
        item_path = f"{devices_path}.requests[{index}]"
        if errors.check(f"{item_path}.name", request.name, names.dns_label):
            errors.unique(f"{item_path}.name", request.name, request_names)
        _validate_request(errors, request, item_path)
        request_names |= {f"{request.name}/{subrequest.name}" for subrequest in request.firstAvailable}
    for index, constraint in enumerate(devices.constraints):
        item_path = f"{devices_path}.constraints[{index}]"
        _validate_request_references(errors, constraint.requests, request_names, item_path)
        if constraint.HasField("matchAttribute") == constraint.HasField("distinctAttribute"):
            errors.required(item_path, 'exactly one of "matchAttribute" or "distinctAttribute" is required')
        for field in ("matchAttribute", "distinctAttribute"):
            errors.lenient.check_if_set(item_path, constraint, field, _qualified_attribute_name_problem)
    for index, config in enumerate(devices.config):
        item_path = f"{devices_path}.config[{index}]"
        _validate_request_references(errors, config.requests, request_names, item_path)
        validate_configuration(errors, config.deviceConfiguration, item_path)


def _validate_request_references(
    errors: FieldErrors, requests: Sequence[str], request_names: set[str], path: str
) -> None:
    """Checks that a constraint or a configuration refers only to requests of its claim, and once to each."""
    seen = set[str]()
    for index, name in enumerate(requests):
        errors.lenient.unique(f"{path}.requests[{index}]", name, seen)
        if name not in request_names:
            errors.invalid(f"{path}.requests[{index}]", name, _UNKNOWN_REQUEST_ERROR)


def _validate_request(errors: FieldErrors, request: resource.DeviceRequest, path: str) -> None:
    if request.HasField("exactly") and request.firstAvailable:
        errors.invalid(path, request.name, f"{_ONE_REQUEST_TYPE_ERROR}, but multiple fields are set")
    elif request.HasField("exactly"):
        _validate_device_selection(errors, request.exactly, f"{path}.exactly")
    elif not request.firstAvailable:
        errors.required(path, _ONE_REQUEST_TYPE_ERROR)
    if len(request.firstAvailable) > _SUBREQUESTS_MAX:
        errors.too_many(f"{path}.firstAvailable", len(request.firstAvailable), _SUBREQUESTS_MAX)
    seen = set[str]()
    for index, subrequest in enumerate(request.firstAvailable):
        item_path = f"{path}.firstAvailable[{index}]"
        if errors.check(f"{item_path}.name", subrequest.name, names.dns_label):
            errors.unique(f"{item_path}.name", subrequest.name, seen)
        _validate_device_selection(errors, subrequest, item_path)


def _validate_device_selection(
    errors: FieldErrors, request: resource.ExactDeviceRequest | resource.DeviceSubRequest, path: str
) -> None:
    errors.check_required(f"{path}.deviceClassName", request.deviceClassName, names.dns_subdomain)
    validate_selectors(errors, request.selectors, f"{path}.selectors")
    if not errors.one_of(
        f"{path}.allocationMode", request.allocationMode, ("All", "ExactCount"), optional=False
    ):
        return
    if request.allocationMode == "All" and request.count:
        errors.invalid(f"{path}.count", request.count, "must not be specified when allocationMode is 'All'")
    elif request.allocationMode == "ExactCount" and request.count <= 0:
        errors.invalid(f"{path}.count", request.count, "must be greater than zero")


def validate_selectors(errors: FieldErrors, selectors: Sequence[resource.DeviceSelector], path: str) -> None:
    """Checks the number and the length of CEL selectors. It does not parse their expressions."""
    if len(selectors) > _REQUESTS_MAX:
        errors.too_many(path, len(selectors), _REQUESTS_MAX)
    for index, selector in enumerate(selectors):
        item_path = f"{path}[{index}].cel"
        if not selector.cel.expression:
            errors.required(f"{item_path}.expression" if selector.HasField("cel") else item_path)
        elif len(selector.cel.expression.encode()) > _EXPRESSION_BYTES_MAX:
            errors.too_long(f"{item_path}.expression", _EXPRESSION_BYTES_MAX)


def validate_configuration(errors: FieldErrors, config: resource.DeviceConfiguration, path: str) -> None:
    """Checks the parameters of a driver."""
    if not config.HasField("opaque"):
        errors.required(f"{path}.opaque")
        return
    validate_driver(errors, f"{path}.opaque.driver", config.opaque.driver)
    if not config.opaque.HasField("parameters"):
        errors.required(f"{path}.opaque.parameters")
    elif len(config.opaque.parameters.raw) > _EXPRESSION_BYTES_MAX:
        errors.lenient.too_long(f"{path}.opaque.parameters", _EXPRESSION_BYTES_MAX)


def validate_driver(errors: FieldErrors, path: str, name: str) -> None:
    """Checks the name of a driver."""
    errors.check_required(path, name, names.driver_name)


def validate_device(errors: FieldErrors, device: resource.Device, path: str) -> None:
    """Checks the attributes and capacities of a device."""
    if (count := len(device.attributes) + len(device.capacity)) > _ATTRIBUTES_MAX:
        errors.invalid(
            path, count, f"the total number of attributes and capacities must not exceed {_ATTRIBUTES_MAX}"
        )
    for field in ("attributes", "capacity"):
        for name in sorted(getattr(device, field)):
            errors.check(f"{path}.{field}[{name}]", name, _attribute_name_problem)
    for name, attribute in sorted(device.attributes.items()):
        attribute_path = f"{path}.attributes[{name}]"
        set_fields = attribute.ListFields()
        if not set_fields:
            errors.required(attribute_path, "exactly one value must be specified")
        elif len(set_fields) > 1:
            errors.invalid(attribute_path, attribute, "exactly one value must be specified")
        for field in ("string", "version"):
            if len(getattr(attribute, field)) > _VALUE_LENGTH_MAX:
                errors.too_long(f"{attribute_path}.{field}", _VALUE_LENGTH_MAX)
        if attribute.HasField("version") and not _VERSION.fullmatch(attribute.version):
            errors.invalid(
                f"{attribute_path}.version", attribute.version, "must be a semantic version, such as 1.2.3"
            )


def _attribute_name_problem(text: str) -> str | None:
    domain, slash, name = text.rpartition("/")
    if not _IDENTIFIER.fullmatch(name):
        return "must end in a C identifier of at most 32 characters"
    return names.driver_name(domain) if slash else None


def _qualified_attribute_name_problem(text: str) -> str | None:
    return _attribute_name_problem(text) if "/" in text else "must include a domain"
