"""Validates a pod's `spec.os` and its Windows options.

Orchestra has no Windows nodes. The rules exist so that it accepts and rejects the same pods as Kubernetes.

Source: Kubernetes' validateOS, validateWindows and validateWindowsSecurityContextOptions.
"""

import re
from collections.abc import Iterator

from orchestra.objects import names
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

# The only fields that a security context may have in a Windows pod.
_WINDOWS_CONTEXT_FIELDS = ("windowsOptions", "runAsNonRoot")
# A Windows user name, optionally preceded by a NetBIOS or DNS domain and a backslash.
_WINDOWS_USER = re.compile(
    r"(?:(?:[^\\/:*?\"<>|.][^\\/:*?\"<>|]{0,14}|[a-zA-Z0-9][-.a-zA-Z0-9]{0,254})\\)?"
    r"(?![. ]+$)[^\"/\\:;|=,+*?<>@\[\]]{1,104}"
)
_GMSA_SPEC_BYTES_MAX = 64 * 1024


def validate_operating_system(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks spec.os, and that the pod has no settings of the other system."""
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
