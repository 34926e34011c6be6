"""Validates pods, and the pod templates of all workload kinds.

Source: Kubernetes' ValidatePodSpec.
"""

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache

from orchestra.objects import names
from orchestra.objects.pods import dns
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.start_order import DEPENDS_ON, EXCLUSIVE, SERVICE_LABEL, parse_dependencies
from orchestra.objects.pods.token_volume import encode_for_cache
from orchestra.objects.validation.addresses import ip_field_problem
from orchestra.objects.validation.metadata import validate_annotations, validate_labels
from orchestra.objects.validation.pod.affinity import validate_affinity, validate_spread_constraints
from orchestra.objects.validation.pod.containers import validate_container
from orchestra.objects.validation.pod.ephemeral_containers import validate_ephemeral_containers
from orchestra.objects.validation.pod.known_annotations import validate_pod_annotations
from orchestra.objects.validation.pod.resources import validate_pod_resources, validate_resource_list
from orchestra.objects.validation.pod.security_context import validate_pod_security
from orchestra.objects.validation.pod.volumes import validate_ephemeral_claims, validate_volumes
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core, meta, node

RESTART_POLICIES = ("Always", "OnFailure", "Never")
_DNS_POLICIES = ("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None")
_TOLERATION_OPERATORS = ("Equal", "Exists")
TAINT_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
PREEMPTION_POLICIES = ("PreemptLowerPriority", "Never")
_DEADLINE_SECONDS_MAX = 2**31 - 1
# The result of validation is cached only for encoded specs up to this size.
_CACHED_BYTES_MAX = 16 * 1024
# The only fields that a security context may have in a Windows pod.
_WINDOWS_CONTEXT_FIELDS = ("windowsOptions", "runAsNonRoot")
# A Windows user name, optionally preceded by a NetBIOS or DNS domain and a backslash.
_WINDOWS_USER = re.compile(
    r"(?:(?:[^\\/:*?\"<>|.][^\\/:*?\"<>|]{0,14}|[a-zA-Z0-9][-.a-zA-Z0-9]{0,254})\\)?"
    r"(?![. ]+$)[^\"/\\:;|=,+*?<>@\[\]]{1,104}"
)
_GMSA_SPEC_BYTES_MAX = 64 * 1024


def validate_pod(errors: FieldErrors, pod: core.Pod) -> None:
    # The pods of one template differ in the random name of their ServiceAccount token volume. This encoding
    # replaces that name with a fixed one, so that they share an entry in the cache of `_is_valid_spec`.
    data = encode_for_cache(pod.spec)
    if len(data) > _CACHED_BYTES_MAX or not _is_valid_spec(data):
        _validate_non_template_spec(errors, pod.spec)
    if pod.metadata.annotations:
        validate_pod_annotations(errors, pod.metadata.annotations, pod.spec, "metadata.annotations")
        _validate_docker_options(errors, pod, "metadata.annotations")
        _validate_start_order(errors, pod.metadata, "metadata")
    validate_ephemeral_claims(errors, pod)


@lru_cache(maxsize=64)
def _is_valid_spec(data: bytes) -> bool:
    """Whether an encoded spec is valid. It is cached, because the pods of a template have equal specs."""
    errors = FieldErrors()
    _validate_non_template_spec(errors, core.PodSpec.FromString(data))
    return not errors.violations


def _validate_non_template_spec(errors: FieldErrors, spec: core.PodSpec) -> None:
    """Checks a pod's spec, which unlike a template's may have no whitespace around an image."""
    validate_pod_spec(errors, spec, "spec")
    for field in ("initContainers", "containers"):
        for index, container in enumerate(getattr(spec, field)):
            if container.image != container.image.strip():
                why = "must not have leading or trailing whitespace"
                errors.invalid(f"spec.{field}[{index}].image", container.image, why)


def validate_pod_template(errors: FieldErrors, template: core.PodTemplateSpec, path: str) -> None:
    # Kubernetes leaves `metadata` out of the paths of a template's labels and annotations.
    validate_labels(
        errors, template.metadata.labels, f"{path}.metadata.labels", kubernetes_path=f"{path}.labels"
    )
    if annotations := template.metadata.annotations:
        annotations_path = f"{path}.metadata.annotations"
        annotation_errors = errors.with_kubernetes_path(annotations_path, f"{path}.annotations")
        validate_annotations(annotation_errors, annotations, annotations_path)
        validate_pod_annotations(annotation_errors, annotations, template.spec, annotations_path)
        _validate_docker_options(annotation_errors, template, annotations_path)
        _validate_start_order(errors, template.metadata, f"{path}.metadata")
    validate_pod_spec(errors, template.spec, f"{path}.spec")
    if template.spec.ephemeralContainers:
        errors.forbidden(
            f"{path}.spec.ephemeralContainers", "ephemeral containers not allowed in pod template"
        )


def _validate_docker_options(errors: FieldErrors, pod: core.Pod | core.PodTemplateSpec, path: str) -> None:
    if DOCKER_OPTIONS in pod.metadata.annotations:
        from orchestra.objects.validation.pod.docker_options import validate_docker_options

        validate_docker_options(errors, pod.metadata.annotations[DOCKER_OPTIONS], pod.spec, path)


def validate_pod_spec(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks the spec of a pod or a template."""
    volumes = validate_volumes(errors, spec, path)
    _validate_containers(errors, spec, path, volumes)
    validate_ephemeral_containers(errors, spec, path, volumes)
    errors.one_of(f"{path}.restartPolicy", spec.restartPolicy, RESTART_POLICIES, optional=False)
    errors.one_of(f"{path}.dnsPolicy", spec.dnsPolicy, _DNS_POLICIES)
    errors.one_of_if_set(path, spec, "preemptionPolicy", PREEMPTION_POLICIES)
    if spec.HasField("activeDeadlineSeconds"):
        errors.between(f"{path}.activeDeadlineSeconds", spec.activeDeadlineSeconds, 1, _DEADLINE_SECONDS_MAX)
    validate_labels(errors, spec.nodeSelector, f"{path}.nodeSelector")
    validate_tolerations(errors, spec, path)
    if spec.HasField("affinity"):
        validate_affinity(errors, spec.affinity, f"{path}.affinity")
    validate_spread_constraints(errors, spec, path)
    _validate_names(errors, spec, path)
    if spec.HasField("dnsConfig") or spec.dnsPolicy == "None":
        _validate_dns_config(errors, spec, f"{path}.dnsConfig")
    validate_pod_security(errors, spec, path)
    contexts = (each.securityContext for each in (*spec.initContainers, *spec.containers))
    has_os_settings = spec.HasField("os") or spec.securityContext.HasField("windowsOptions")
    if has_os_settings or any(context.HasField("windowsOptions") for context in contexts):
        _validate_operating_system(errors, spec, path)
    validate_resource_list(errors, spec.overhead, f"{path}.overhead")
    if spec.HasField("resources"):
        validate_pod_resources(errors, spec, path)
    if spec.resourceClaims:
        _validate_resource_claims(errors, spec, f"{path}.resourceClaims")
    for index, gate in enumerate(spec.readinessGates):
        errors.check(
            f"{path}.readinessGates[{index}].conditionType", gate.conditionType, names.qualified_name
        )
    seen = set[str]()
    for index, scheduling_gate in enumerate(spec.schedulingGates):
        gate_path = f"{path}.schedulingGates[{index}]"
        name_path = f"{gate_path}.name"
        name_errors = errors.with_kubernetes_path(name_path, gate_path)
        if name_errors.check(name_path, scheduling_gate.name, names.qualified_name):
            name_errors.unique(name_path, scheduling_gate.name, seen)


def _validate_containers(
    errors: FieldErrors, spec: core.PodSpec, path: str, volumes: Mapping[str, str]
) -> None:
    """Checks each container, and that their names and host ports are unique.

    `volumes` maps the name of each of the pod's volumes to its type, such as "secret".
    """
    if not spec.containers:
        errors.required(f"{path}.containers", "a pod needs at least one container")
    seen = set[str]()
    for field, containers in (("initContainers", spec.initContainers), ("containers", spec.containers)):
        for index, container in enumerate(containers):
            item_path = f"{path}.{field}[{index}]"
            if container.name:
                errors.unique(f"{item_path}.name", container.name, seen)
            validate_container(errors, container, item_path, spec, volumes, is_init=field == "initContainers")
            _validate_resize_restarts(errors, container, item_path, spec, is_init=field == "initContainers")
    host_ports = set[tuple[int, str, str]]()
    for index, container in enumerate(spec.containers):
        for number, port in enumerate(container.ports):
            if port.hostPort:
                item_path = f"{path}.containers[{index}].ports[{number}].hostPort"
                key = (port.hostPort, port.protocol, port.hostIP)
                if key in host_ports:
                    errors.duplicate(item_path, port.hostPort)
                host_ports.add(key)
                if spec.hostNetwork and port.hostPort != port.containerPort:
                    why = "must match `containerPort` when `hostNetwork` is true"
                    errors.invalid(item_path, port.hostPort, why)


def _validate_resize_restarts(
    errors: FieldErrors, container: core.Container, path: str, spec: core.PodSpec, *, is_init: bool
) -> None:
    """Checks that only a container that can be restarted has the resize policy RestartContainer."""
    for index, policy in enumerate(container.resizePolicy):
        if policy.restartPolicy != "RestartContainer":
            continue
        policy_path = f"{path}.resizePolicy[{index}].restartPolicy"
        if spec.restartPolicy == "Never" and not container.restartPolicy:
            policy_errors = errors.with_kubernetes_path(policy_path, f"{path}.resizePolicy")
            detail = "must be 'NotRequired' when `restartPolicy` is 'Never'"
            policy_errors.invalid(policy_path, policy.restartPolicy, detail)
        if is_init and container.restartPolicy != "Always":
            detail = "must not be set to 'RestartContainer' for non-sidecar initContainers"
            errors.invalid(policy_path, policy.restartPolicy, detail)


def _validate_hostname_override(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    for field in ("setHostnameAsFQDN", "hostNetwork"):
        if getattr(spec, field):
            errors.forbidden(path, f"may not be specified when {field} is true")
    if len(spec.hostnameOverride) > dns.HOSTNAME_MAX:
        errors.too_long(path, dns.HOSTNAME_MAX)
    errors.check(path, spec.hostnameOverride, names.dns_subdomain)


def _validate_names(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks the fields that name other objects or hosts."""
    for field, value, check in (
        ("nodeName", spec.nodeName, names.dns_subdomain),
        ("serviceAccountName", spec.serviceAccountName, names.dns_subdomain),
        ("priorityClassName", spec.priorityClassName, names.dns_subdomain),
        ("hostname", spec.hostname, names.dns_label),
        ("subdomain", spec.subdomain, names.dns_label),
    ):
        if value:
            errors.check(f"{path}.{field}", value, check)
    if spec.HasField("hostnameOverride"):
        _validate_hostname_override(errors, spec, f"{path}.hostnameOverride")
    errors.check_if_set(path, spec, "runtimeClassName", names.dns_subdomain)
    for index, alias in enumerate(spec.hostAliases):
        errors.check(f"{path}.hostAliases[{index}].ip", alias.ip, ip_field_problem)
        for number, hostname in enumerate(alias.hostnames):
            errors.check(f"{path}.hostAliases[{index}].hostnames[{number}]", hostname, names.dns_subdomain)


def _validate_dns_config(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    config = spec.dnsConfig
    if spec.dnsPolicy == "None" and not config.nameservers:
        missing_path = f"{path}.nameservers" if spec.HasField("dnsConfig") else path
        errors.required(missing_path, "must provide at least one DNS nameserver when `dnsPolicy` is None")
    for field, limit in (("nameservers", dns.NAMESERVERS_MAX), ("searches", dns.SEARCHES_MAX)):
        values = getattr(config, field)
        if len(values) > limit:
            errors.invalid(f"{path}.{field}", list(values), f"must not have more than {limit} {field}")
    if len(" ".join(config.searches)) > dns.SEARCH_LINE_MAX:
        why = (
            f"must not have more than {dns.SEARCH_LINE_MAX} characters (including spaces) in the search list"
        )
        errors.invalid(f"{path}.searches", list(config.searches), why)
    for index, server in enumerate(config.nameservers):
        errors.check(f"{path}.nameservers[{index}]", server, ip_field_problem)
    for index, domain in enumerate(config.searches):
        errors.check(f"{path}.searches[{index}]", domain, names.search_domain)
    for index, option in enumerate(config.options):
        if not option.name:
            errors.required(f"{path}.options[{index}]", "must not be empty")


def _validate_resource_claims(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    seen = set[str]()
    for index, claim in enumerate(spec.resourceClaims):
        item_path = f"{path}[{index}]"
        if errors.check_required(f"{item_path}.name", claim.name, names.dns_label):
            errors.unique(f"{item_path}.name", claim.name, seen)
        if claim.HasField("resourceClaimName") == claim.HasField("resourceClaimTemplateName"):
            why = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"
            errors.invalid(item_path, claim, why)
        for field in ("resourceClaimName", "resourceClaimTemplateName"):
            errors.check_if_set(item_path, claim, field, names.dns_subdomain)


def validate_tolerations(errors: FieldErrors, spec: core.PodSpec | node.Scheduling, path: str) -> None:
    """Checks the tolerations of a pod spec, or of a RuntimeClass's `scheduling`, which is at `path`."""
    for index, toleration in enumerate(spec.tolerations):
        item_path = f"{path}.tolerations[{index}]"
        if toleration.key:
            errors.check(f"{item_path}.key", toleration.key, names.qualified_name)
        elif toleration.operator != "Exists":
            errors.invalid(
                f"{item_path}.operator",
                toleration.operator,
                'operator must be Exists when `key` is empty, which means "match all values and all keys"',
            )
        errors.one_of(f"{item_path}.operator", toleration.operator, _TOLERATION_OPERATORS)
        errors.one_of(f"{item_path}.effect", toleration.effect, TAINT_EFFECTS)
        value_path = f"{item_path}.value"
        value_errors = errors.with_kubernetes_path(value_path, f"{item_path}.operator")
        if toleration.operator != "Exists":
            value_errors.check(value_path, toleration.value, names.label_value)
        elif toleration.value:
            value_errors.invalid(
                value_path, toleration.value, "value must be empty when `operator` is 'Exists'"
            )
        if toleration.HasField("tolerationSeconds") and toleration.effect != "NoExecute":
            errors.invalid(
                f"{item_path}.effect",
                toleration.effect,
                "effect must be 'NoExecute' when `tolerationSeconds` is set",
            )


def _validate_start_order(errors: FieldErrors, metadata: meta.ObjectMeta, path: str) -> None:
    """Checks the annotations in the metadata at `path`."""
    annotations = metadata.annotations
    if DEPENDS_ON in annotations:
        try:
            parse_dependencies(annotations[DEPENDS_ON])
        except ValueError as error:
            errors.invalid(f"{path}.annotations[{DEPENDS_ON}]", annotations[DEPENDS_ON], str(error))
    if EXCLUSIVE in annotations:
        errors.one_of(
            f"{path}.annotations[{EXCLUSIVE}]", annotations[EXCLUSIVE], ("true", "false"), optional=False
        )
        if annotations[EXCLUSIVE] == "true" and not metadata.labels.get(SERVICE_LABEL):
            why = f"the annotation {EXCLUSIVE} needs this label to find the pods that this pod replaces"
            errors.required(f"{path}.labels[{SERVICE_LABEL}]", why)


def _validate_operating_system(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks spec.os, and that the pod has no settings of the other system.

    Orchestra has no Windows nodes. The rules exist so that it accepts and rejects the same pods as
    Kubernetes.

    Source: Kubernetes' validateOS, validateWindows and validateWindowsSecurityContextOptions.
    """
    os_name = spec.os.name
    if spec.HasField("os"):
        name_path = f"{path}.os.name"
        name_errors = errors.with_kubernetes_path(name_path, f"{path}.os") if os_name else errors
        name_errors.one_of(name_path, os_name, ("linux", "windows"), optional=False)
    for context_path, context in _security_contexts(spec, path):
        if context.HasField("windowsOptions"):
            _validate_windows_options(errors, context.windowsOptions, f"{context_path}.windowsOptions")
            if os_name == "linux":
                errors.forbidden(
                    f"{context_path}.windowsOptions", "windows options cannot be set for a linux pod"
                )
        if os_name == "windows":
            for field, _ in context.ListFields():
                if field.name not in _WINDOWS_CONTEXT_FIELDS:
                    errors.forbidden(f"{context_path}.{field.name}", "cannot be set for a windows pod")
    if os_name == "windows":
        for field, value in spec.ListFields():
            shares_host_namespace = field.name in ("hostPID", "hostIPC") and value
            if shares_host_namespace or field.name in ("hostUsers", "shareProcessNamespace", "resources"):
                errors.forbidden(f"{path}.{field.name}", "cannot be set for a windows pod")
    _validate_host_process(errors, spec, path)


def _security_contexts(
    spec: core.PodSpec, path: str
) -> Iterator[tuple[str, core.PodSecurityContext | core.SecurityContext]]:
    """Yields each security context with its path: first the pod's, and then those of its containers."""
    yield f"{path}.securityContext", spec.securityContext
    for field in ("initContainers", "containers"):
        for index, container in enumerate(getattr(spec, field)):
            yield f"{path}.{field}[{index}].securityContext", container.securityContext


def _validate_windows_options(
    errors: FieldErrors, options: core.WindowsSecurityContextOptions, path: str
) -> None:
    errors.check_if_set(path, options, "gmsaCredentialSpecName", names.dns_subdomain)
    errors.check_if_set(path, options, "gmsaCredentialSpec", _gmsa_spec_problem)
    errors.check_if_set(path, options, "runAsUserName", _user_problem)


def _gmsa_spec_problem(text: str) -> str | None:
    return None if 0 < len(text.encode()) <= _GMSA_SPEC_BYTES_MAX else "must have from 1 byte to 64 KiB"


def _user_problem(text: str) -> str | None:
    is_valid = text.isprintable() and _WINDOWS_USER.fullmatch(text)
    return None if is_valid else "must be a user of Windows, as USER or DOMAIN\\USER"


def _validate_host_process(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks that either all containers or none are HostProcess containers, which need hostNetwork."""
    _, *container_contexts = _security_contexts(spec, path)
    pod_options = spec.securityContext.windowsOptions
    host_process_flags = []
    for context_path, context in container_contexts:
        options = context.windowsOptions
        is_set = options.HasField("hostProcess")
        host_process_flags.append(options.hostProcess if is_set else pod_options.hostProcess)
        if is_set and pod_options.HasField("hostProcess") and options.hostProcess != pod_options.hostProcess:
            why = "pod hostProcess value must be identical if both are specified"
            errors.invalid(f"{context_path}.windowsOptions.hostProcess", options.hostProcess, why)
    if any(host_process_flags) and not all(host_process_flags):
        errors.invalid(path, value="", detail="if one container has hostProcess, then all must have it")
    if any(host_process_flags) and not spec.hostNetwork:
        errors.invalid(
            f"{path}.hostNetwork", value=False, detail="must be true for containers with hostProcess"
        )
