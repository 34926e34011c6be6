"""Pod security levels, which a namespace chooses with its labels.

Every version label means the newest rules. Orchestra's annotations for devices and for the node's live files
count as privileged.
Source: Kubernetes, "Pod Security Standards".
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from orchestra.objects.pods.capabilities import capability
from orchestra.objects.pods.isolation import DEVICES, NODE_FILES
from orchestra.pb import core

LABEL_PREFIX: Final = "pod-security.kubernetes.io/"
MODES: Final = ("enforce", "warn", "audit")
PRIVILEGED, BASELINE, RESTRICTED = LEVELS = ("privileged", "baseline", "restricted")

_CAPABILITIES: Final = frozenset((
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE",
    "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
))  # fmt: skip
_SYSCTLS: Final = frozenset((
    "kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start", "net.ipv4.ping_group_range", "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem", "net.ipv4.tcp_syncookies", "net.ipv4.tcp_wmem",
))  # fmt: skip
_VOLUMES: Final = frozenset((
    "configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "image", "persistentVolumeClaim", "projected",
    "secret",
))  # fmt: skip
_SELINUX_TYPES: Final = ("", "container_t", "container_init_t", "container_kvm_t", "container_engine_t")
_PROFILES: Final = ("RuntimeDefault", "Localhost")
_APPARMOR: Final = "container.apparmor.security.beta.kubernetes.io/"

# The name of a check, who breaks it ("" if nobody does), and what they have to do.
_Finding = tuple[str, str, str]


def level_of(labels: Mapping[str, str], mode: str) -> str:
    """A namespace's level for one of MODES. What is enforced is warned of too, for workloads' templates."""
    default = level_of(labels, "enforce") if mode == "warn" else PRIVILEGED
    level = labels.get(LABEL_PREFIX + mode, default)
    return level if level in LEVELS else RESTRICTED


def violations(pod: core.Pod | core.PodTemplateSpec, level: str) -> str:
    """`PodSecurity "baseline:latest": …` with every reason; "" if the pod meets the level."""
    if level == PRIVILEGED:
        return ""
    findings = [*_host(pod), *_baseline(pod.spec), *(_restricted(pod.spec) if level == RESTRICTED else ())]
    reasons = [f"{check} ({who}{' ' if what else ''}{what})" for check, who, what in findings if who]
    return f'PodSecurity "{level}:latest": {", ".join(reasons)}' if reasons else ""


def _named(noun: str, names: Iterable[str]) -> str:
    quoted = [f'"{name}"' for name in names]
    return f"{noun}{'s' * (len(quoted) > 1)} {', '.join(quoted)}" if quoted else ""


def _all(spec: core.PodSpec) -> list[Any]:
    return [
        *spec.initContainers,
        *spec.containers,
        *(each.ephemeralContainerCommon for each in spec.ephemeralContainers),
    ]


def _containers(spec: core.PodSpec, is_wrong: Callable[[core.SecurityContext], object]) -> str:
    return _named("container", (each.name for each in _all(spec) if is_wrong(each.securityContext)))


def _pod_or_containers(spec: core.PodSpec, is_wrong: Callable[[Any], object]) -> str:
    return " and ".join(
        filter(None, ("pod" if is_wrong(spec.securityContext) else "", _containers(spec, is_wrong)))
    )


def _host(pod: core.Pod | core.PodTemplateSpec) -> Iterator[_Finding]:
    """The checks of the level baseline that look outside of security contexts."""
    spec = pod.spec
    annotations = sorted(pod.metadata.annotations.items())
    shared = [f"{field}=true" for field in ("hostNetwork", "hostPID", "hostIPC") if getattr(spec, field)]
    yield "host namespaces", ", ".join(shared), ""
    yield (
        "hostPath volumes",
        _named("volume", (each.name for each in spec.volumes if each.volumeSource.HasField("hostPath"))),
        "",
    )
    for each in _all(spec):
        if ports := ", ".join(str(port.hostPort) for port in each.ports if port.hostPort):
            yield "hostPort", f'container "{each.name}"', f"uses hostPort {ports}"
    yield (
        "probe or lifecycle host",
        _named("container", (each.name for each in _all(spec) if _names_host(each))),
        "must not set host",
    )
    yield "host devices", _named("annotation", (key for key, _ in annotations if key.startswith(DEVICES))), ""
    is_live = pod.metadata.annotations.get(NODE_FILES) == "live"
    yield "host files", _named("annotation", [NODE_FILES] * is_live), ""
    unconfined = (
        key
        for key, value in annotations
        if key.startswith(_APPARMOR)
        and value not in ("", "runtime/default")
        and not value.startswith("localhost/")
    )
    yield "forbidden AppArmor profile", _named("annotation", unconfined), ""


def _names_host(container: core.Container) -> bool:
    probes = (container.livenessProbe, container.readinessProbe, container.startupProbe)
    handlers: list[Any] = [
        *(probe.handler for probe in probes),
        container.lifecycle.postStart,
        container.lifecycle.preStop,
    ]
    return any(handler.httpGet.host or handler.tcpSocket.host for handler in handlers)


def _added(spec: core.PodSpec, check: str, is_wrong: Callable[[str], bool]) -> Iterator[_Finding]:
    for each in _all(spec):
        added = [f'"{name}"' for name in each.securityContext.capabilities.add if is_wrong(capability(name))]
        if added:
            yield (
                check,
                f'container "{each.name}"',
                f"must not include {', '.join(added)} in securityContext.capabilities.add",
            )


def _baseline(spec: core.PodSpec) -> Iterator[_Finding]:
    unset = "must not set securityContext."
    yield "privileged", _containers(spec, lambda own: own.privileged), f"{unset}privileged=true"
    yield from _added(spec, "non-default capabilities", lambda name: name not in _CAPABILITIES)
    who = _containers(spec, lambda own: own.procMount not in ("", "Default"))
    yield "procMount", who, f'{unset}procMount to "Unmasked"'
    who = _pod_or_containers(spec, lambda own: own.seccompProfile.type not in ("", *_PROFILES))
    yield "seccompProfile", who, f'{unset}seccompProfile.type to "Unconfined"'
    who = _pod_or_containers(spec, lambda own: own.appArmorProfile.type not in ("", *_PROFILES))
    yield "forbidden AppArmor profile", who, f'{unset}appArmorProfile.type to "Unconfined"'
    who = _pod_or_containers(
        spec, lambda own: (it := own.seLinuxOptions).user or it.role or it.type not in _SELINUX_TYPES
    )
    yield "seLinuxOptions", who, f"{unset}seLinuxOptions to a user, a role or a custom type"
    who = _pod_or_containers(spec, lambda own: own.windowsOptions.hostProcess)
    yield "hostProcess", who, f"{unset}windowsOptions.hostProcess=true"
    sysctls = (each.name for each in spec.securityContext.sysctls if each.name not in _SYSCTLS)
    yield "forbidden sysctls", ", ".join(sysctls), ""


def _restricted(spec: core.PodSpec) -> Iterator[_Finding]:
    shared = spec.securityContext
    must = "must set securityContext."
    who = _containers(
        spec, lambda own: own.allowPrivilegeEscalation or not own.HasField("allowPrivilegeEscalation")
    )
    yield "allowPrivilegeEscalation != false", who, f"{must}allowPrivilegeEscalation=false"
    who = _containers(spec, lambda own: "ALL" not in map(capability, own.capabilities.drop))
    yield "unrestricted capabilities", who, f'{must}capabilities.drop=["ALL"]'
    yield from _added(
        spec, "unrestricted capabilities", lambda name: name in _CAPABILITIES - {"NET_BIND_SERVICE"}
    )
    for volume in spec.volumes:
        for field, _ in volume.volumeSource.ListFields():
            if field.name not in _VOLUMES:
                yield (
                    "restricted volume types",
                    f'volume "{volume.name}"',
                    f'uses restricted volume type "{field.name}"',
                )
    who = _pod_or_containers(spec, lambda own: own.HasField("runAsNonRoot") and not own.runAsNonRoot)
    yield "runAsNonRoot != true", who, "must not set securityContext.runAsNonRoot=false"
    who = _containers(
        spec, lambda own: not own.HasField("runAsNonRoot") and not shared.HasField("runAsNonRoot")
    )
    yield "runAsNonRoot != true", who and f"pod or {who}", f"{must}runAsNonRoot=true"
    who = _pod_or_containers(spec, lambda own: own.HasField("runAsUser") and not own.runAsUser)
    yield "runAsUser=0", who, "must not set runAsUser=0"
    who = _containers(spec, lambda own: not own.seccompProfile.type and not shared.seccompProfile.type)
    yield (
        "seccompProfile",
        who and f"pod or {who}",
        f'{must}seccompProfile.type to "RuntimeDefault" or "Localhost"',
    )
