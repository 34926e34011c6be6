"""Validation rules for dynamic resource allocation (DRA), which the kinds of resource.k8s.io share.

Source: Kubernetes' pkg/apis/resource/validation.
"""

import ipaddress
import json
import re
from collections.abc import Iterable, Iterator, Sequence

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.devices import CLAIM_DEVICES_MAX, SUBREQUESTS_MAX
from orchestra.objects.inline_validation import IS_INLINE, TooSlowForInline
from orchestra.objects.validation.metadata import validate_conditions
from orchestra.objects.validation.pod.affinity import validate_node_selector
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta, resource

# The most requests in a claim. It is also the limit on constraints, configurations and selectors.
_REQUESTS_MAX = 32
# The longest CEL expression. It is also the limit on a driver's opaque parameters.
_EXPRESSION_BYTES_MAX = 10 * 1024
# The most attributes and capacities of a device, counted together.
_ATTRIBUTES_MAX = 32
# The longest string or version in a device's attribute.
_VALUE_LENGTH_MAX = 64
# The most tolerations of a request, conditions of an allocated device, and addresses of a network device.
_TOLERATIONS_MAX = 16
_CONDITIONS_MAX = 8
_ADDRESSES_MAX = 16
_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,31}")
_VERSION = re.compile(r"(0|[1-9][0-9]*)(\.(0|[1-9][0-9]*)){2}(-[-.0-9A-Za-z]+)?(\+[-.0-9A-Za-z]+)?")
# The effects of a device taint. "None" is a valid effect, unlike for a node's taint.
_EFFECTS = ("NoExecute", "NoSchedule", "None")
_ONE_REQUEST_TYPE_ERROR = "exactly one of `exactly` or `firstAvailable` is required"
_UNKNOWN_REQUEST_ERROR = (
    "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"
)


def validate_taint(errors: FieldErrors, taint: resource.DeviceTaint, path: str) -> None:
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
        errors.max_items(f"{devices_path}.{field}", len(getattr(devices, field)), _REQUESTS_MAX)
    # The names that constraints and configurations may refer to.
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
            errors.check_if_set(item_path, constraint, field, _qualified_attribute_name_problem)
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
        errors.unique(f"{path}.requests[{index}]", name, seen)
        if name not in request_names:
            errors.invalid(f"{path}.requests[{index}]", name, _UNKNOWN_REQUEST_ERROR)


def _validate_request(errors: FieldErrors, request: resource.DeviceRequest, path: str) -> None:
    if request.HasField("exactly") and request.firstAvailable:
        errors.invalid(path, request.name, f"{_ONE_REQUEST_TYPE_ERROR}, but multiple fields are set")
    elif request.HasField("exactly"):
        _validate_device_selection(errors, request.exactly, f"{path}.exactly")
    elif not request.firstAvailable:
        errors.required(path, _ONE_REQUEST_TYPE_ERROR)
    if len(request.firstAvailable) > SUBREQUESTS_MAX:
        errors.too_many(f"{path}.firstAvailable", len(request.firstAvailable), SUBREQUESTS_MAX)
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
    _validate_tolerations(errors, request.tolerations, f"{path}.tolerations")
    if not errors.one_of(
        f"{path}.allocationMode", request.allocationMode, ("All", "ExactCount"), optional=False
    ):
        return
    if request.allocationMode == "All" and request.count:
        errors.invalid(f"{path}.count", request.count, "must not be specified when allocationMode is 'All'")
    elif request.allocationMode == "ExactCount" and request.count <= 0:
        errors.invalid(f"{path}.count", request.count, "must be greater than zero")


def _validate_tolerations(
    errors: FieldErrors, tolerations: Sequence[resource.DeviceToleration], path: str
) -> None:
    errors.max_items(path, len(tolerations), _TOLERATIONS_MAX)
    for index, toleration in enumerate(tolerations):
        item_path = f"{path}[{index}]"
        if toleration.key:
            errors.check(f"{item_path}.key", toleration.key, names.qualified_name)
        errors.one_of(f"{item_path}.operator", toleration.operator, ("Equal", "Exists"))
        if toleration.operator == "Exists" and toleration.value:
            errors.invalid(f"{item_path}.value", toleration.value, "must be empty for operator `Exists`")
        errors.one_of(f"{item_path}.effect", toleration.effect, _EFFECTS)


def compile_claim_selectors(errors: FieldErrors, spec: resource.ResourceClaimSpec, path: str) -> None:
    """Checks that the CEL selectors of a new claim or template compile."""
    lists: dict[str, Sequence[resource.DeviceSelector]] = {}
    for index, request in enumerate(spec.devices.requests):
        request_path = f"{path}.devices.requests[{index}]"
        lists[f"{request_path}.exactly.selectors"] = request.exactly.selectors
        for number, subrequest in enumerate(request.firstAvailable):
            lists[f"{request_path}.firstAvailable[{number}].selectors"] = subrequest.selectors
    compile_selectors(errors, lists.items())


def compile_selectors(
    errors: FieldErrors, lists: Iterable[tuple[str, Sequence[resource.DeviceSelector]]]
) -> None:
    """Checks that CEL selectors compile. `lists` has the path of each list of selectors, and the list.

    Call it only for new selectors: a stored object whose selector is invalid must still be able to change.
    """
    expressions = {
        f"{path}[{index}].cel.expression": selector.cel.expression
        for path, selectors in lists
        for index, selector in enumerate(selectors)
        if 0 < len(selector.cel.expression.encode()) <= _EXPRESSION_BYTES_MAX
    }
    if not expressions or not errors.compiles:
        return
    if IS_INLINE.get():
        raise TooSlowForInline
    from orchestra.objects.cel import CALL_COST_MAX
    from orchestra.objects.devices.selectors import EXPRESSIONS_MAX, compile_selector

    if len(set(expressions.values())) > EXPRESSIONS_MAX:
        errors.forbidden("spec", f"may have at most {EXPRESSIONS_MAX} different CEL expressions")
        return
    for path, expression in expressions.items():
        program = compile_selector(expression)
        if isinstance(program, str):
            errors.invalid(path, expression, program)
        elif program.estimated_cost > CALL_COST_MAX:
            errors.forbidden(path, "too complex, exceeds cost limit")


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
    else:
        _validate_json_object(errors, config.opaque.parameters, f"{path}.opaque.parameters")


def _validate_json_object(errors: FieldErrors, data: meta.RawExtension, path: str) -> None:
    if len(data.raw) > _EXPRESSION_BYTES_MAX:
        errors.too_long(path, _EXPRESSION_BYTES_MAX)
        return
    try:
        is_object = isinstance(json.loads(data.raw), dict)
    except (ValueError, RecursionError):
        is_object = False
    if not is_object:
        errors.invalid(path, "<value omitted>", "must be a valid JSON object")


def validate_allocation(errors: FieldErrors, claim: resource.ResourceClaim) -> None:
    """Checks a claim's new status.allocation."""
    allocation = claim.status.allocation
    path = "status.allocation.devices"
    request_names = set[str]()
    for request in claim.spec.devices.requests:
        request_names |= {request.name, *(f"{request.name}/{each.name}" for each in request.firstAvailable)}
    errors.max_items(f"{path}.results", len(allocation.devices.results), CLAIM_DEVICES_MAX)
    for index, result in enumerate(allocation.devices.results):
        item_path = f"{path}.results[{index}]"
        if result.request not in request_names:
            errors.invalid(f"{item_path}.request", result.request, _UNKNOWN_REQUEST_ERROR)
        validate_driver(errors, f"{item_path}.driver", result.driver)
        errors.require_fields(item_path, result, "pool")
        errors.check_required(f"{item_path}.device", result.device, names.dns_label)
    for index, config in enumerate(allocation.devices.config):
        item_path = f"{path}.config[{index}]"
        errors.one_of(f"{item_path}.source", config.source, ("FromClaim", "FromClass"), optional=False)
        _validate_request_references(errors, config.requests, request_names, item_path)
        validate_configuration(errors, config.deviceConfiguration, item_path)
    if allocation.HasField("nodeSelector"):
        validate_node_selector(errors, allocation.nodeSelector, "status.allocation.nodeSelector")


def validate_device_status(errors: FieldErrors, device: resource.AllocatedDeviceStatus, path: str) -> None:
    """Checks what a driver reports about an allocated device."""
    errors.max_items(f"{path}.conditions", len(device.conditions), _CONDITIONS_MAX)
    validate_conditions(errors, device.conditions, f"{path}.conditions")
    if device.data.raw:
        _validate_json_object(errors, device.data, f"{path}.data")
    network = device.networkData
    for field, limit in (("interfaceName", 256), ("hardwareAddress", 128)):
        if len(getattr(network, field).encode()) > limit:
            errors.too_long(f"{path}.networkData.{field}", limit)
    errors.max_items(f"{path}.networkData.ips", len(network.ips), _ADDRESSES_MAX)
    seen = set[str]()
    for index, address in enumerate(network.ips):
        if errors.check(f"{path}.networkData.ips[{index}]", address, _interface_address_problem):
            errors.unique(f"{path}.networkData.ips[{index}]", address, seen)


def _interface_address_problem(text: str) -> str | None:
    problem = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)"
    try:
        ipaddress.ip_interface(text)
    except ValueError:
        return problem
    return None if text.partition("/")[2].isdigit() else problem


def claim_warnings(spec: resource.ResourceClaimSpec, path: str) -> Iterator[Violation]:
    """Yields a warning for each request that uses an alpha feature of Kubernetes which Orchestra lacks."""
    warning = "they are ignored: constraints see only the attributes that devices publish"
    for index, request in enumerate(spec.devices.requests):
        request_path = f"{path}.devices.requests[{index}]"
        if request.exactly.derivedAttributes:
            yield Violation(f"{request_path}.exactly.derivedAttributes", warning)
        for position, alternative in enumerate(request.firstAvailable):
            if alternative.derivedAttributes:
                yield Violation(f"{request_path}.firstAvailable[{position}].derivedAttributes", warning)


def validate_driver(errors: FieldErrors, path: str, name: str) -> None:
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
    for name, capacity in sorted(device.capacity.items()):
        errors.quantity(f"{path}.capacity[{name}].value", capacity.value.string)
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
