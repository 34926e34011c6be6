"""Writes the sections of `describe` for containers, tolerations and pod templates, in kubectl's format."""

from collections.abc import Mapping, Sequence

from orchestra.objects.printers.description import Description, timestamp_text
from orchestra.objects.printers.volumes import describe_volumes
from orchestra.objects.quantity import parse_quantity
from orchestra.pb import core, meta


def describe_containers(
    out: Description,
    title: str,
    specs: Sequence[core.Container],
    statuses: Sequence[core.ContainerStatus] | None,
    level: int = 0,
    pod: core.Pod | None = None,
) -> None:
    """Writes a list of containers, each with its status if it has one.

    `level` is 0 for a pod, and 1 within a pod template. `pod` supplies the values of downward API variables.
    """
    by_name = {status.name: status for status in statuses or ()}
    out.line(f"{title}:" + ("" if specs else " <none>"), level)
    # Within a template, kubectl indents a container's name by one extra space.
    indent = " " if level else ""
    for spec in specs:
        out.line(f"{indent}{spec.name}:", 1)
        _describe_container(out, spec, by_name.get(spec.name), pod)


def _describe_container(
    out: Description, spec: core.Container, status: core.ContainerStatus | None, pod: core.Pod | None
) -> None:
    if status is not None:
        out.field("Container ID", status.containerID, 2)
    out.field("Image", spec.image, 2)
    if status is not None:
        out.field("Image ID", status.imageID, 2)
    _describe_ports(out, spec, status)
    for name, words in (("Command", spec.command), ("Args", spec.args)):
        if words:
            out.line(f"{name}:", 2)
            for word in words:
                for part in word.split("\n"):
                    out.line(part, 3)
    if spec.workingDir:
        out.field("Working Dir", spec.workingDir, 2)
    if status is not None:
        _describe_state(out, "State", status.state)
        if status.lastState.HasField("terminated"):
            _describe_state(out, "Last State", status.lastState)
        out.field("Ready", "True" if status.ready else "False", 2)
        out.field("Restart Count", status.restartCount, 2)
    for name, amounts in (("Limits", spec.resources.limits), ("Requests", spec.resources.requests)):
        if amounts:
            out.line(f"{name}:", 2)
            describe_resources(out, amounts, 3)
    for name, field in (
        ("Liveness", "livenessProbe"),
        ("Readiness", "readinessProbe"),
        ("Startup", "startupProbe"),
    ):
        if spec.HasField(field):  # type: ignore[arg-type]
            out.field(name, probe_text(getattr(spec, field)), 2)
    _describe_environment(out, spec, pod)
    _describe_mounts(out, spec)


def _describe_ports(out: Description, spec: core.Container, status: core.ContainerStatus | None) -> None:
    container_ports = []
    host_ports = []
    # Unlike in Kubernetes, a pod may share the node's network without hostNetwork. The node then picks a host
    # port for each port without `hostPort`, and reports it in `status.ports`, a field that Orchestra adds.
    assigned = {port.containerPort: port.hostPort for port in status.ports} if status is not None else {}
    for port in spec.ports:
        suffix = f"/{port.protocol or 'TCP'}" + (f" ({port.name})" if port.name else "")
        container_ports.append(f"{port.containerPort}{suffix}")
        host_ports.append(f"{port.hostPort or assigned.get(port.containerPort, 0)}{suffix}")
    plural = "s" if len(spec.ports) > 1 else ""
    out.field(f"Port{plural}", ", ".join(container_ports) or "<none>", 2)
    out.field(f"Host Port{plural}", ", ".join(host_ports) or "<none>", 2)


def _describe_state(out: Description, name: str, state: core.ContainerState) -> None:
    if state.HasField("running"):
        out.field(name, "Running", 2)
        out.field("Started", timestamp_text(state.running.startedAt), 3)
    elif state.HasField("terminated"):
        ended = state.terminated
        out.field(name, "Terminated", 2)
        if ended.reason:
            out.field("Reason", ended.reason, 3)
        if ended.message:
            out.field("Message", ended.message, 3)
        out.field("Exit Code", ended.exitCode, 3)
        if ended.signal:
            out.field("Signal", ended.signal, 3)
        out.field("Started", timestamp_text(ended.startedAt), 3)
        out.field("Finished", timestamp_text(ended.finishedAt), 3)
    else:
        out.field(name, "Waiting", 2)
        if state.waiting.reason:
            out.field("Reason", state.waiting.reason, 3)
        if state.waiting.message:
            out.field("Message", state.waiting.message, 3)


def describe_resources(out: Description, amounts: Mapping[str, meta.Quantity], level: int) -> None:
    """Writes a line such as `cpu:  100m` for each resource, sorted by name."""
    for name in sorted(amounts):
        out.field(name, amounts[name].string, level)


def int_or_string_text(port: meta.IntOrString) -> str:
    """Formats an IntOrString, whose `type` is 0 for an integer and 1 for a string."""
    return port.strVal if port.type else str(port.intVal)


def probe_text(probe: core.Probe) -> str:
    """Formats a probe as `http-get http://:8080/ delay=0s timeout=1s …`."""
    handler = probe.handler
    if handler.HasField("exec"):
        check = f"exec [{' '.join(handler.exec.command)}]"
    elif handler.HasField("httpGet"):
        get = handler.httpGet
        path = "/" + get.path.removeprefix("/")
        check = f"http-get {(get.scheme or 'HTTP').lower()}://{get.host}:{int_or_string_text(get.port)}{path}"
    elif handler.HasField("tcpSocket"):
        check = f"tcp-socket {handler.tcpSocket.host}:{int_or_string_text(handler.tcpSocket.port)}"
    elif handler.HasField("grpc"):
        check = f"grpc <pod>:{handler.grpc.port} {handler.grpc.service}"
    else:
        check = "unknown"
    return (
        f"{check} delay={probe.initialDelaySeconds}s timeout={probe.timeoutSeconds}s "
        f"period={probe.periodSeconds}s #success={probe.successThreshold} #failure={probe.failureThreshold}"
    )


def _field_ref_value(pod: core.Pod | None, path: str) -> str:
    """Returns the value of the pod's field at a fieldRef's path, or "" if there is no such string."""
    if pod is None:
        return ""
    for prefix, values in (("labels", pod.metadata.labels), ("annotations", pod.metadata.annotations)):
        if path.startswith(f"metadata.{prefix}['") and path.endswith("']"):
            return values.get(path[len(f"metadata.{prefix}['") : -2], "")
    value: object = pod
    for field in path.split("."):
        value = getattr(value, field, "")
    return value if isinstance(value, str) else ""


def _resource_ref_value(spec: core.Container, selector: core.ResourceFieldSelector) -> str:
    """Returns the value of a resourceFieldRef: the quantity divided by the divisor, rounded up."""
    section, _, resource = selector.resource.partition(".")
    quantities = spec.resources.limits if section == "limits" else spec.resources.requests
    if resource not in quantities:
        # For an unset limit, the downward API gives the node's allocatable amount, which is unknown here.
        return "node allocatable" if selector.resource in ("limits.cpu", "limits.memory") else "0"
    divisor = parse_quantity(selector.divisor.string or "1").nanos or parse_quantity("1").nanos
    return str(-(-parse_quantity(quantities[resource].string).nanos // divisor))


def _describe_environment(out: Description, spec: core.Container, pod: core.Pod | None) -> None:
    if spec.envFrom:
        out.line("Environment Variables from:", 2)
        for source in spec.envFrom:
            kind = "ConfigMap" if source.HasField("configMapRef") else "Secret"
            ref = source.configMapRef if source.HasField("configMapRef") else source.secretRef
            prefix = f" with prefix '{source.prefix}'" if source.prefix else ""
            optional = str(ref.optional).lower()
            out.line(f"{ref.localObjectReference.name}\t{kind}{prefix}\tOptional: {optional}", 3)
    if not spec.env:
        out.line("Environment:\t<none>", 2)
        return
    out.line("Environment:", 2)
    for variable in spec.env:
        value_from = variable.valueFrom
        if not variable.HasField("valueFrom"):
            out.field(variable.name, variable.value, 3)
        elif value_from.HasField("fieldRef"):
            path = value_from.fieldRef.fieldPath
            version = value_from.fieldRef.apiVersion or "v1"
            out.line(f"{variable.name}:\t{_field_ref_value(pod, path)} ({version}:{path})", 3)
        elif value_from.HasField("resourceFieldRef"):
            selector = value_from.resourceFieldRef
            out.line(f"{variable.name}:\t{_resource_ref_value(spec, selector)} ({selector.resource})", 3)
        elif value_from.HasField("fileKeyRef"):
            file = value_from.fileKeyRef
            where = f"of file '{file.path}' in volume '{file.volumeName}'"
            optional = str(file.optional).lower()
            out.line(f"{variable.name}:\t<set to the key '{file.key}' {where}>\tOptional: {optional}", 3)
        else:
            if value_from.HasField("secretKeyRef"):
                key: core.SecretKeySelector | core.ConfigMapKeySelector = value_from.secretKeyRef
                where = f"in secret '{key.localObjectReference.name}'"
            else:
                key = value_from.configMapKeyRef
                where = f"of config map '{key.localObjectReference.name}'"
            optional = str(key.optional).lower()
            out.line(f"{variable.name}:\t<set to the key '{key.key}' {where}>\tOptional: {optional}", 3)


def _describe_mounts(out: Description, spec: core.Container) -> None:
    out.line("Mounts:" + ("" if spec.volumeMounts else "\t<none>"), 2)
    for mount in sorted(spec.volumeMounts, key=lambda mount: mount.mountPath):
        flags = "ro" if mount.readOnly else "rw"
        if mount.subPath:
            flags += f',path="{mount.subPath}"'
        out.line(f"{mount.mountPath} from {mount.name} ({flags})", 3)


def toleration_texts(tolerations: Sequence[core.Toleration]) -> list[str]:
    """Formats each toleration as `key=value:effect op=Exists for 30s`, sorted by key."""
    lines = []
    for toleration in sorted(tolerations, key=lambda toleration: toleration.key):
        text = toleration.key
        if toleration.value:
            text += f"={toleration.value}"
        if toleration.effect:
            text += f":{toleration.effect}"
        if toleration.operator == "Exists" and not toleration.value:
            text += " op=Exists" if text else "op=Exists"
        if toleration.HasField("tolerationSeconds"):
            text += f" for {toleration.tolerationSeconds}s"
        lines.append(text)
    return lines


def describe_template(out: Description, template: core.PodTemplateSpec) -> None:
    """Describes a pod template."""
    out.line("Pod Template:")
    out.labels("Labels", template.metadata.labels, 1)
    if template.metadata.annotations:
        out.annotations(template.metadata.annotations, 1)
    if template.spec.serviceAccountName:
        out.field("Service Account", template.spec.serviceAccountName, 1)
    if template.spec.initContainers:
        describe_containers(out, "Init Containers", template.spec.initContainers, statuses=None, level=1)
    describe_containers(out, "Containers", template.spec.containers, statuses=None, level=1)
    describe_volumes(out, template.spec.volumes, level=1)
    if template.spec.priorityClassName:
        out.field("Priority Class Name", template.spec.priorityClassName, 1)
    out.labels("Node-Selectors", template.spec.nodeSelector, 1)
    out.values("Tolerations", toleration_texts(template.spec.tolerations), 1)
