"""Validates one container of a pod.

Unlike in Kubernetes, a container may have no image: it then runs a program from its node's file system.
"""

from collections.abc import Mapping

from orchestra.objects import names
from orchestra.objects.pods.signals import SIGNALS
from orchestra.objects.validation.pod.downward_api import validate_field_ref, validate_resource_field_ref
from orchestra.objects.validation.pod.resources import validate_claims, validate_resources
from orchestra.objects.validation.pod.security_context import validate_container_security
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number, validate_port_reference
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

PULL_POLICIES = ("Always", "IfNotPresent", "Never")
_TERMINATION_MESSAGE_POLICIES = ("File", "FallbackToLogsOnError")
_PROPAGATION_MODES = ("Bidirectional", "HostToContainer", "None")
_RECURSIVE_READ_ONLY_MODES = ("Disabled", "Enabled", "IfPossible")
_POLICIES = ("Always", "OnFailure", "Never")
_ACTIONS = ("Restart", "RestartAllContainers")
_OPERATORS = ("In", "NotIn")
_RULES_MAX = 20
_EXIT_CODES_MAX = 255
_SOURCES = "`fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`"
_SCHEMES = ("HTTP", "HTTPS")


def validate_container(
    errors: FieldErrors,
    container: core.Container,
    path: str,
    spec: core.PodSpec,
    volumes: Mapping[str, str],
    *,
    is_init: bool,
) -> None:
    """Checks a container of the pod `spec`.

    `volumes` maps the name of each volume of the pod to its type, such as "configMap".
    """
    _validate_image_and_command(errors, container, path)
    validate_ports(errors, container, path)
    _validate_environment(errors, container, path, volumes)
    _validate_mounts(errors, container, path, volumes)
    if container.volumeDevices:
        _validate_volume_devices(errors, container, path, volumes)
    if container.HasField("resources"):
        validate_resources(errors, container.resources, f"{path}.resources")
    if container.resources.claims:
        pod_claim_names = {claim.name for claim in spec.resourceClaims}
        validate_claims(errors, container.resources, pod_claim_names, f"{path}.resources")
    _validate_resize_policy(errors, container, f"{path}.resizePolicy")
    if container.HasField("securityContext"):
        validate_container_security(errors, container.securityContext, f"{path}.securityContext", spec)
    is_sidecar = is_init and container.restartPolicy == "Always"
    _validate_restart_policy(errors, container, path)
    if is_init and not is_sidecar:
        for field in ("livenessProbe", "readinessProbe", "startupProbe", "lifecycle"):
            if container.HasField(field):
                errors.forbidden(
                    f"{path}.{field}", "may not be set for init containers without restartPolicy=Always"
                )
    else:
        _validate_probes(errors, container, path)
        if container.HasField("lifecycle"):
            grace_seconds = spec.terminationGracePeriodSeconds
            _validate_lifecycle(errors, container.lifecycle, f"{path}.lifecycle", grace_seconds)


def _validate_resize_policy(errors: FieldErrors, container: core.Container, path: str) -> None:
    seen = set[str]()
    for index, policy in enumerate(container.resizePolicy):
        item_path = f"{path}[{index}]"
        name_path = f"{item_path}.resourceName"
        if errors.with_kubernetes_path(name_path, path).one_of(
            name_path, policy.resourceName, ("cpu", "memory"), optional=False
        ):
            errors.with_kubernetes_path(name_path, item_path).unique(name_path, policy.resourceName, seen)
        policy_path = f"{item_path}.restartPolicy"
        errors.with_kubernetes_path(policy_path, path).one_of(
            policy_path, policy.restartPolicy, ("NotRequired", "RestartContainer"), optional=False
        )


def _validate_image_and_command(errors: FieldErrors, container: core.Container, path: str) -> None:
    errors.check_required(f"{path}.name", container.name, names.dns_label)
    if not container.image and not container.command:
        errors.with_kubernetes_path(f"{path}.command", f"{path}.image").required(
            f"{path}.command",
            "a container without an image runs its command from the node's own file system: "
            "set command (or image)",
        )
    if not container.image and container.command and not container.command[0]:
        errors.invalid(f"{path}.command[0]", value="", detail="must name a program")
    if any("\0" in word for word in (*container.command, *container.args)):
        errors.invalid(f"{path}.command", value="", detail="must not contain a null character")
    errors.one_of(f"{path}.imagePullPolicy", container.imagePullPolicy, PULL_POLICIES)
    errors.one_of(
        f"{path}.terminationMessagePolicy", container.terminationMessagePolicy, _TERMINATION_MESSAGE_POLICIES
    )


def validate_ports(errors: FieldErrors, container: core.Container, path: str) -> None:
    """Checks that ports are in range and have unique names."""
    seen_names = set[str]()
    for index, port in enumerate(container.ports):
        item_path = f"{path}.ports[{index}]"
        if port.name and errors.check(f"{item_path}.name", port.name, names.port_name):
            errors.unique(f"{item_path}.name", port.name, seen_names)
        if not port.containerPort:
            errors.required(f"{item_path}.containerPort")
        else:
            validate_port_number(errors, f"{item_path}.containerPort", port.containerPort)
        if port.hostPort:
            validate_port_number(errors, f"{item_path}.hostPort", port.hostPort)
        errors.one_of(f"{item_path}.protocol", port.protocol, PROTOCOLS, optional=False)


def _validate_mounts(
    errors: FieldErrors, container: core.Container, path: str, volumes: Mapping[str, str]
) -> None:
    seen = set[str]()
    for index, mount in enumerate(container.volumeMounts):
        item_path = f"{path}.volumeMounts[{index}]"
        if not mount.name:
            errors.required(f"{item_path}.name")
        elif mount.name not in volumes:
            errors.not_found(f"{item_path}.name", mount.name)
        if not mount.mountPath:
            errors.required(f"{item_path}.mountPath")
        elif mount.mountPath in seen:
            errors.invalid(f"{item_path}.mountPath", mount.mountPath, "must be unique")
        seen.add(mount.mountPath)
        # For most of the remaining rules, Kubernetes leaves the index out of the path.
        without_index = errors.with_kubernetes_path(item_path, f"{path}.volumeMounts")
        for field, sub_path in (("subPath", mount.subPath), ("subPathExpr", mount.subPathExpr)):
            if sub_path:
                without_index.check(f"{item_path}.{field}", sub_path, names.local_path)
        if mount.subPath and mount.subPathExpr:
            why = "subPathExpr and subPath are mutually exclusive"
            errors.invalid(f"{item_path}.subPathExpr", mount.subPathExpr, why)
        without_index.one_of_if_set(item_path, mount, "mountPropagation", _PROPAGATION_MODES)
        if mount.mountPropagation == "Bidirectional" and not container.securityContext.privileged:
            why = "Bidirectional mount propagation is available only to privileged containers"
            without_index.forbidden(f"{item_path}.mountPropagation", why)
        if mount.HasField("recursiveReadOnly"):
            _validate_recursive_read_only(without_index, mount, item_path)


def _validate_recursive_read_only(errors: FieldErrors, mount: core.VolumeMount, path: str) -> None:
    errors.one_of_if_set(path, mount, "recursiveReadOnly", _RECURSIVE_READ_ONLY_MODES)
    if mount.recursiveReadOnly not in ("Enabled", "IfPossible"):
        return
    if not mount.readOnly:
        errors.forbidden(f"{path}.recursiveReadOnly", "may only be specified when readOnly is true")
    if mount.mountPropagation not in ("", "None"):
        why = "may only be specified when mountPropagation is None or not specified"
        errors.forbidden(f"{path}.recursiveReadOnly", why)


def _validate_volume_devices(
    errors: FieldErrors, container: core.Container, path: str, volumes: Mapping[str, str]
) -> None:
    """Checks a container's volumeDevices. Their names and paths must also differ from those of its mounts."""
    used_values = {
        "name": {mount.name for mount in container.volumeMounts},
        "devicePath": {mount.mountPath for mount in container.volumeMounts},
    }
    for index, device in enumerate(container.volumeDevices):
        item_path = f"{path}.volumeDevices[{index}]"
        errors.require_fields(item_path, device, "name", "devicePath")
        if device.name and device.name not in volumes:
            errors.not_found(f"{item_path}.name", device.name)
        elif device.name and volumes[device.name] not in ("persistentVolumeClaim", "ephemeral"):
            why = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"
            errors.invalid(f"{item_path}.name", device.name, why)
        errors.check(f"{item_path}.devicePath", device.devicePath, names.no_backsteps)
        for field, seen in used_values.items():
            if (value := getattr(device, field)) in seen:
                why = "must be unique among volumeDevices and volumeMounts"
                errors.invalid(f"{item_path}.{field}", value, why)
            seen.add(value)


def _validate_restart_policy(errors: FieldErrors, container: core.Container, path: str) -> None:
    """Validates a container's restartPolicy and restartPolicyRules.

    Source: Kubernetes' validateContainerRestartPolicy.
    """
    errors.one_of_if_set(path, container, "restartPolicy", _POLICIES)
    rules = container.restartPolicyRules
    if rules and not container.restartPolicy:
        errors.required(
            f"{path}.restartPolicy", "must specify restartPolicy when restartPolicyRules are specified"
        )
    if len(rules) > _RULES_MAX:
        errors.too_many(f"{path}.restartPolicyRules", len(rules), _RULES_MAX)
    for index, rule in enumerate(rules[:_RULES_MAX]):
        item_path = f"{path}.restartPolicyRules[{index}]"
        errors.one_of(f"{item_path}.action", rule.action, _ACTIONS, optional=False)
        if not rule.HasField("exitCodes"):
            errors.required(f"{item_path}.exitCodes", "must be specified")
            continue
        errors.one_of(f"{item_path}.exitCodes.operator", rule.exitCodes.operator, _OPERATORS, optional=False)
        if len(rule.exitCodes.values) > _EXIT_CODES_MAX:
            errors.too_many(f"{item_path}.exitCodes.values", len(rule.exitCodes.values), _EXIT_CODES_MAX)


def _validate_environment(
    errors: FieldErrors, container: core.Container, path: str, volumes: Mapping[str, str]
) -> None:
    """Checks env and envFrom. The keys of `volumes` are the names of the pod's volumes.

    Source: Kubernetes' ValidateEnv and ValidateEnvFrom.
    """
    for index, variable in enumerate(container.env):
        item_path = f"{path}.env[{index}]"
        errors.check_required(f"{item_path}.name", variable.name, names.env_var_name)
        if "\0" in variable.value:
            errors.invalid(f"{item_path}.value", variable.value, "must not contain a null character")
        if variable.HasField("valueFrom"):
            _validate_value_from(errors, variable, f"{item_path}.valueFrom", volumes)
    for index, source in enumerate(container.envFrom):
        item_path = f"{path}.envFrom[{index}]"
        if source.HasField("configMapRef") == source.HasField("secretRef"):
            errors.with_kubernetes_path(item_path, f"{path}.envFrom").invalid(
                item_path, "", "must specify one of: `configMapRef` or `secretRef`"
            )
        if source.prefix:
            errors.check(f"{item_path}.prefix", source.prefix, names.env_var_name)
        for field, value in source.ListFields():
            if field.name != "prefix":
                errors.check_required(
                    f"{item_path}.{field.name}.name", value.localObjectReference.name, _source_name_problem
                )


def _source_name_problem(text: str) -> str | None:
    """Checks a ConfigMap's or Secret's name in envFrom.

    Kubernetes accepts a trailing "-" there, so a letter is appended to such a name before the check.
    """
    return names.dns_subdomain(text + "a" if text.endswith("-") and len(text) > 1 else text)


def _validate_value_from(
    errors: FieldErrors, variable: core.EnvVar, path: str, volumes: Mapping[str, str]
) -> None:
    sources = {field.name: value for field, value in variable.valueFrom.ListFields()}
    if variable.value:
        errors.invalid(path, list(sources), "may not be specified when `value` is not empty")
    if not sources:
        errors.invalid(path, "", f"must specify one of: {_SOURCES}")
    elif len(sources) > 1:
        errors.invalid(path, list(sources), "may not have more than one field specified at a time")
    for name, source in sources.items():
        item_path = f"{path}.{name}"
        if name == "fieldRef":
            validate_field_ref(errors, source, item_path)
        elif name == "resourceFieldRef":
            validate_resource_field_ref(errors, source, item_path)
        elif name == "fileKeyRef":
            _validate_file_key_ref(errors, source, item_path, volumes)
        else:
            errors.check(f"{item_path}.name", source.localObjectReference.name, names.dns_subdomain)
            errors.check_required(f"{item_path}.key", source.key, names.config_key)


def _validate_file_key_ref(
    errors: FieldErrors, file: core.FileKeySelector, path: str, volumes: Mapping[str, str]
) -> None:
    errors.require_fields(path, file, "volumeName", "path", "key")
    is_outside_volume = bool(names.local_path(file.path))
    if is_outside_volume:
        errors.invalid(f"{path}.path", file.path, "must be a path inside the volume")
    if file.volumeName and file.volumeName not in volumes:
        errors.not_found(f"{path}.volumeName", file.volumeName)
    elif file.volumeName and volumes[file.volumeName] != "emptyDir":
        why = "referenced volume must be of type emptyDir"
        errors.invalid(f"{path}.volumeName", file.volumeName, why)


def _validate_probes(errors: FieldErrors, container: core.Container, path: str) -> None:
    for name, is_set, probe in (
        ("livenessProbe", container.HasField("livenessProbe"), container.livenessProbe),
        ("readinessProbe", container.HasField("readinessProbe"), container.readinessProbe),
        ("startupProbe", container.HasField("startupProbe"), container.startupProbe),
    ):
        if is_set:
            _validate_probe(errors, probe, f"{path}.{name}", is_readiness=name == "readinessProbe")


def _validate_probe(errors: FieldErrors, probe: core.Probe, path: str, *, is_readiness: bool) -> None:
    handlers = [field.name for field, _ in probe.handler.ListFields()]
    _validate_single_handler(errors, handlers, path, "exec, httpGet, tcpSocket or grpc")
    if "exec" in handlers:
        _validate_exec(errors, probe.handler.exec, path)
    if "httpGet" in handlers:
        _validate_http_get(errors, probe.handler.httpGet, path)
    if "tcpSocket" in handlers:
        validate_port_reference(errors, probe.handler.tcpSocket.port, f"{path}.tcpSocket.port")
    if "grpc" in handlers:
        validate_port_number(errors, f"{path}.grpc.port", probe.handler.grpc.port)
    errors.at_least(f"{path}.initialDelaySeconds", probe.initialDelaySeconds, 0)
    for field in ("timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"):
        # 0 is valid, because it stands for the default.
        errors.at_least(f"{path}.{field}", getattr(probe, field), 0)
    if not is_readiness and probe.successThreshold not in (0, 1):
        errors.invalid(f"{path}.successThreshold", probe.successThreshold, "must be 1")
    if not probe.HasField("terminationGracePeriodSeconds"):
        return
    if is_readiness:
        errors.invalid(
            f"{path}.terminationGracePeriodSeconds",
            probe.terminationGracePeriodSeconds,
            "must not be set for readinessProbes",
        )
    elif probe.terminationGracePeriodSeconds <= 0:
        errors.invalid(
            f"{path}.terminationGracePeriodSeconds",
            probe.terminationGracePeriodSeconds,
            "must be greater than 0",
        )


def _validate_lifecycle(
    errors: FieldErrors, lifecycle: core.Lifecycle, path: str, grace_seconds: int
) -> None:
    """Checks the hooks and the stop signal. A sleep hook may not exceed the pod's grace period."""
    if lifecycle.stopSignal and lifecycle.stopSignal not in SIGNALS:
        errors.not_supported(f"{path}.stopSignal", lifecycle.stopSignal, SIGNALS)
    for name, is_set, handler in (
        ("postStart", lifecycle.HasField("postStart"), lifecycle.postStart),
        ("preStop", lifecycle.HasField("preStop"), lifecycle.preStop),
    ):
        if not is_set:
            continue
        item_path = f"{path}.{name}"
        handlers = [field.name for field, _ in handler.ListFields()]
        _validate_single_handler(errors, handlers, item_path, "exec, httpGet, tcpSocket or sleep")
        if "exec" in handlers:
            _validate_exec(errors, handler.exec, item_path)
        if "httpGet" in handlers:
            _validate_http_get(errors, handler.httpGet, item_path)
        if "tcpSocket" in handlers:
            validate_port_reference(errors, handler.tcpSocket.port, f"{item_path}.tcpSocket.port")
        if "sleep" in handlers:
            seconds_path = f"{item_path}.sleep.seconds"
            sleep_errors = errors.with_kubernetes_path(seconds_path, f"{item_path}.sleep")
            sleep_errors.at_least(seconds_path, handler.sleep.seconds, 0)
            if handler.sleep.seconds > grace_seconds:
                why = f"must be non-negative and less than terminationGracePeriodSeconds ({grace_seconds})"
                sleep_errors.invalid(seconds_path, handler.sleep.seconds, why)


def _validate_single_handler(errors: FieldErrors, handlers: list[str], path: str, supported: str) -> None:
    if not handlers:
        errors.required(path, f"must specify a handler type: {supported}")
    for extra in handlers[1:]:
        errors.forbidden(
            f"{path}.{extra}", f"may not specify more than 1 handler type ({handlers[0]} is set)"
        )


def _validate_exec(errors: FieldErrors, action: core.ExecAction, path: str) -> None:
    if not action.command:
        errors.required(f"{path}.exec.command")


def _validate_http_get(errors: FieldErrors, action: core.HTTPGetAction, path: str) -> None:
    if not action.path:
        errors.required(f"{path}.httpGet.path")
    validate_port_reference(errors, action.port, f"{path}.httpGet.port")
    errors.one_of(f"{path}.httpGet.scheme", action.scheme, _SCHEMES)
    for index, header in enumerate(action.httpHeaders):
        name_path = f"{path}.httpGet.httpHeaders[{index}].name"
        name_errors = errors.with_kubernetes_path(name_path, f"{path}.httpGet.httpHeaders")
        name_errors.check(name_path, header.name, check=names.header_name)
