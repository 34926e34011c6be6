"""Validates the security contexts of pods and containers.

Source: Kubernetes' ValidateSecurityContext and ValidatePodSecurityContext.
"""

from orchestra.objects import names
from orchestra.objects.pods.isolation import IPC_SYSCTLS
from orchestra.objects.pods.network import is_network_sysctl
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

# The highest user or group ID that Kubernetes accepts.
ID_MAX = 2**31 - 1
_PROFILE_TYPES = ("Localhost", "RuntimeDefault", "Unconfined")
# The longest name of an AppArmor profile.
_PROFILE_BYTES_MAX = 4095
# The supported values of each policy field in a pod's security context.
_POLICIES = {
    "fsGroupChangePolicy": ("Always", "OnRootMismatch"),
    "supplementalGroupsPolicy": ("Merge", "Strict"),
    "seLinuxChangePolicy": ("MountOption", "Recursive"),
}


def validate_pod_security(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks the security context of a pod, and the namespaces that it shares with the node."""
    context = spec.securityContext
    field_path = f"{path}.securityContext"
    if spec.hostPID and spec.shareProcessNamespace:
        detail = "ShareProcessNamespace and HostPID cannot both be enabled"
        errors.invalid(f"{path}.shareProcessNamespace", value=True, detail=detail)
    if has_user_namespace(spec):
        _validate_user_namespace(errors, spec, path)
    if not context.ByteSize():
        return
    _validate_common_fields(errors, context, field_path)
    errors.between(f"{field_path}.fsGroup", context.fsGroup, 0, ID_MAX)
    for index, group in enumerate(context.supplementalGroups):
        errors.between(f"{field_path}.supplementalGroups[{index}]", group, 0, ID_MAX)
    for field, supported in _POLICIES.items():
        errors.one_of_if_set(field_path, context, field, supported)
    _validate_sysctls(errors, spec, f"{field_path}.sysctls")


def validate_container_security(
    errors: FieldErrors, context: core.SecurityContext, path: str, spec: core.PodSpec
) -> None:
    """Checks the security context of a container of the pod `spec`."""
    _validate_common_fields(errors, context, path)
    errors.one_of_if_set(path, context, "procMount", ("Default", "Unmasked"))
    if context.procMount == "Unmasked" and not has_user_namespace(spec):
        errors.invalid(f"{path}.procMount", "Unmasked", "`hostUsers` must be false to use `Unmasked`")
    if not context.HasField("allowPrivilegeEscalation") or context.allowPrivilegeEscalation:
        return
    if context.privileged:
        detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"
        errors.invalid(path, value=False, detail=detail)
    # Kubernetes rejects "CAP_SYS_ADMIN" here, but accepts the usual spelling "SYS_ADMIN". Rejecting both
    # would break Helm charts that work on Kubernetes.
    if "CAP_SYS_ADMIN" in context.capabilities.add:
        detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"
        errors.invalid(path, value=False, detail=detail)


def _validate_user_namespace(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks that a pod with `hostUsers: false` uses no host namespaces and no block devices."""
    why = "when `hostUsers` is false"
    for field in ("hostNetwork", "hostPID", "hostIPC"):
        if getattr(spec, field):
            errors.forbidden(f"{path}.{field}", why)
    for field in ("initContainers", "containers"):
        for index, container in enumerate(getattr(spec, field)):
            if container.volumeDevices:
                errors.forbidden(f"{path}.{field}[{index}].volumeDevices", why)


def _validate_common_fields(
    errors: FieldErrors, context: core.SecurityContext | core.PodSecurityContext, path: str
) -> None:
    """Checks the fields that the security contexts of pods and of containers have in common."""
    errors.between(f"{path}.runAsUser", context.runAsUser, 0, ID_MAX)
    errors.between(f"{path}.runAsGroup", context.runAsGroup, 0, ID_MAX)
    if context.HasField("seccompProfile"):
        field_path = f"{path}.seccompProfile"
        _validate_profile(errors, context.seccompProfile, field_path, "seccomp")
        errors.check(
            f"{field_path}.localhostProfile", context.seccompProfile.localhostProfile, names.local_path
        )
    if context.HasField("appArmorProfile"):
        field_path = f"{path}.appArmorProfile"
        name = context.appArmorProfile.localhostProfile
        _validate_profile(errors, context.appArmorProfile, field_path, "AppArmor")
        if name != name.strip():
            errors.invalid(f"{field_path}.localhostProfile", name, "must not be padded with whitespace")
        if len(name.encode()) > _PROFILE_BYTES_MAX:
            errors.too_long(f"{field_path}.localhostProfile", _PROFILE_BYTES_MAX)


def _validate_profile(
    errors: FieldErrors, profile: core.SeccompProfile | core.AppArmorProfile, path: str, profile_kind: str
) -> None:
    errors.one_of(f"{path}.type", profile.type, _PROFILE_TYPES, optional=False)
    if profile.type == "Localhost" and not profile.localhostProfile:
        errors.required(f"{path}.localhostProfile", f"must be set when {profile_kind} type is Localhost")
    elif profile.type != "Localhost" and profile.HasField("localhostProfile"):
        why = f"can only be set when {profile_kind} type is Localhost"
        errors.invalid(f"{path}.localhostProfile", profile.localhostProfile, why)


def _validate_sysctls(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    seen = set[str]()
    for index, sysctl in enumerate(spec.securityContext.sysctls):
        item_path = f"{path}[{index}].name"
        # kernel/msgmax and kernel.msgmax name the same sysctl.
        dotted = sysctl.name.replace("/", ".")
        if errors.check_required(item_path, sysctl.name, names.sysctl_name):
            errors.unique(item_path, dotted, seen)
        if spec.hostNetwork and is_network_sysctl(sysctl.name):
            errors.invalid(item_path, sysctl.name, "may not be specified when 'hostNetwork' is true")
        elif spec.hostIPC and dotted.startswith(IPC_SYSCTLS):
            errors.invalid(item_path, sysctl.name, "may not be specified when 'hostIPC' is true")
