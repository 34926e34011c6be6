"""Rules of a container: command, ports, environment, mounts and resources."""

from collections.abc import Mapping

from orchestra.objects import names
from orchestra.objects.quantity import NANO
from orchestra.objects.validation.downward import validate_field, validate_resource
from orchestra.objects.validation.findings import Findings
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number
from orchestra.objects.validation.probes import validate_lifecycle, validate_probes
from orchestra.objects.validation.restarts import validate_restarts
from orchestra.objects.validation.security import validate_container_security
from orchestra.pb import core, meta

PULL_POLICIES = ("Always", "IfNotPresent", "Never")
_MESSAGE_POLICIES = ("File", "FallbackToLogsOnError")
_PROPAGATIONS = ("Bidirectional", "HostToContainer", "None")
_STANDARD_RESOURCES = ("cpu", "memory", "ephemeral-storage")


def validate_container(
    found: Findings, container: core.Container, path: str, volumes: set[str], *, is_init: bool
) -> None:
    """Checks a container. volumes: the names of the pod's volumes."""
    _program(found, container, path)
    validate_ports(found, container, path)
    _environment(found, container, path)
    _mounts(found, container, path, volumes)
    validate_resources(found, container.resources, f"{path}.resources")
    _resize_policy(found, container, f"{path}.resizePolicy")
    validate_container_security(found, container.securityContext, f"{path}.securityContext")
    is_sidecar = is_init and container.restartPolicy == "Always"
    validate_restarts(found, container, path)
    if is_init and not is_sidecar:
        for field in ("livenessProbe", "readinessProbe", "startupProbe", "lifecycle"):
            if any(given.name == field for given, _ in container.ListFields()):
                found.forbidden(
                    f"{path}.{field}", "may not be set for init containers without restartPolicy=Always"
                )
    else:
        validate_probes(found, container, path)
        validate_lifecycle(found, container.lifecycle, f"{path}.lifecycle")


def _resize_policy(found: Findings, container: core.Container, path: str) -> None:
    seen = set[str]()
    for index, policy in enumerate(container.resizePolicy):
        item_path = f"{path}[{index}]"
        if found.one_of(f"{item_path}.resourceName", policy.resourceName, ("cpu", "memory"), optional=False):
            found.unique(f"{item_path}.resourceName", policy.resourceName, seen)
        found.one_of(
            f"{item_path}.restartPolicy",
            policy.restartPolicy,
            ("NotRequired", "RestartContainer"),
            optional=False,
        )


def _program(found: Findings, container: core.Container, path: str) -> None:
    found.check_required(f"{path}.name", container.name, names.dns_label)
    if not container.image and not container.command:
        found.required(
            f"{path}.command",
            "a container without an image runs its command from the node's own file system: "
            "set command (or image)",
        )
    elif container.image != container.image.strip():
        found.invalid(f"{path}.image", container.image, "must not have leading or trailing whitespace")
    if not container.image and container.command and not container.command[0]:
        found.invalid(f"{path}.command[0]", "", "must name a program")
    if any("\0" in word for word in (*container.command, *container.args)):
        found.invalid(f"{path}.command", "", "must not contain a null character")
    found.one_of(f"{path}.imagePullPolicy", container.imagePullPolicy, PULL_POLICIES)
    found.one_of(f"{path}.terminationMessagePolicy", container.terminationMessagePolicy, _MESSAGE_POLICIES)
    if container.stdinOnce and not container.stdin:
        found.invalid(f"{path}.stdinOnce", True, "needs stdin: true")


def validate_ports(found: Findings, container: core.Container, path: str) -> None:
    """Checks that ports are in range and have unique names."""
    seen_names = set[str]()
    for index, port in enumerate(container.ports):
        item_path = f"{path}.ports[{index}]"
        if port.name and found.check(f"{item_path}.name", port.name, names.port_name):
            found.unique(f"{item_path}.name", port.name, seen_names)
        if not port.containerPort:
            found.required(f"{item_path}.containerPort")
        else:
            validate_port_number(found, f"{item_path}.containerPort", port.containerPort)
        if port.hostPort:
            validate_port_number(found, f"{item_path}.hostPort", port.hostPort)
        found.one_of(f"{item_path}.protocol", port.protocol, PROTOCOLS, optional=False)


def _environment(found: Findings, container: core.Container, path: str) -> None:
    for index, variable in enumerate(container.env):
        item_path = f"{path}.env[{index}]"
        found.check_required(f"{item_path}.name", variable.name, names.env_var_name)
        if "\0" in variable.value:
            found.invalid(f"{item_path}.value", variable.value, "must not contain a null character")
        if not variable.HasField("valueFrom"):
            continue
        source = f"{item_path}.valueFrom"
        given = [field.name for field, _ in variable.valueFrom.ListFields()]
        if variable.value:
            found.invalid(source, given, "may not be specified when `value` is not empty")
        if not given:
            found.invalid(
                source,
                "",
                "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`",
            )
        elif len(given) > 1:
            found.invalid(source, given, "may not have more than one field specified at a time")
        if variable.valueFrom.HasField("fieldRef"):
            validate_field(found, variable.valueFrom.fieldRef, f"{source}.fieldRef")
        if variable.valueFrom.HasField("resourceFieldRef"):
            validate_resource(found, variable.valueFrom.resourceFieldRef, f"{source}.resourceFieldRef")
        file = variable.valueFrom.fileKeyRef
        if variable.valueFrom.HasField("fileKeyRef"):
            for field in ("volumeName", "path", "key"):
                if not getattr(file, field):
                    found.required(f"{source}.fileKeyRef.{field}")
            if file.path.startswith("/") or ".." in file.path.split("/"):
                found.invalid(f"{source}.fileKeyRef.path", file.path, "must be a path inside the volume")
    for index, source_ in enumerate(container.envFrom):
        item_path = f"{path}.envFrom[{index}]"
        if source_.HasField("configMapRef") == source_.HasField("secretRef"):
            found.invalid(item_path, "", "must specify one of: `configMapRef` or `secretRef`")
        if source_.prefix:
            found.check(f"{item_path}.prefix", source_.prefix, names.env_var_name)


def _mounts(found: Findings, container: core.Container, path: str, volumes: set[str]) -> None:
    seen = set[str]()
    for index, mount in enumerate(container.volumeMounts):
        item_path = f"{path}.volumeMounts[{index}]"
        if not mount.name:
            found.required(f"{item_path}.name")
        elif mount.name not in volumes:
            found.not_found(f"{item_path}.name", mount.name)
        if not mount.mountPath:
            found.required(f"{item_path}.mountPath")
        elif mount.mountPath in seen:
            found.invalid(f"{item_path}.mountPath", mount.mountPath, "must be unique")
        seen.add(mount.mountPath)
        for field, inner in (("subPath", mount.subPath), ("subPathExpr", mount.subPathExpr)):
            if inner.startswith("/"):
                found.invalid(f"{item_path}.{field}", inner, "must be a relative path")
            if ".." in inner.split("/"):
                found.invalid(f"{item_path}.{field}", inner, "must not contain '..'")
        if mount.subPath and mount.subPathExpr:
            found.invalid(
                f"{item_path}.subPathExpr",
                mount.subPathExpr,
                "subPathExpr and subPath are mutually exclusive",
            )
        found.one_of(f"{item_path}.mountPropagation", mount.mountPropagation, _PROPAGATIONS)


def validate_resources(found: Findings, resources: core.ResourceRequirements, path: str) -> None:
    """Checks that no amount is negative, and that no request is above its limit."""
    validate_resource_list(found, resources.requests, f"{path}.requests")
    validate_resource_list(found, resources.limits, f"{path}.limits")
    for name, request in sorted(resources.requests.items()):
        if name not in resources.limits:
            continue
        limit = resources.limits[name].string
        quiet = Findings()
        asked, most = quiet.quantity("", request.string), quiet.quantity("", limit)
        if asked is not None and most is not None and asked > most:
            found.invalid(
                f"{path}.requests[{name}]",
                request.string,
                f"must be less than or equal to {name} limit of {limit}: lower the request, or remove it",
            )


def validate_resource_list(found: Findings, amounts: Mapping[str, meta.Quantity], path: str) -> None:
    """Checks the names and amounts of resources."""
    for name, quantity in sorted(amounts.items()):
        item_path = f"{path}[{name}]"
        if found.check(item_path, name, names.qualified_name) and not _is_resource(name):
            found.invalid(
                item_path,
                name,
                "must be cpu, memory, ephemeral-storage, hugepages-<size>, or a name with a domain "
                "(example.com/name)",
            )
        amount = found.quantity(item_path, quantity.string)
        if amount is not None and "/" in name and amount.nanos % NANO:
            found.invalid(item_path, quantity.string, "must be an integer")


def _is_resource(name: str) -> bool:
    return name in _STANDARD_RESOURCES or name.startswith("hugepages-") or "/" in name
