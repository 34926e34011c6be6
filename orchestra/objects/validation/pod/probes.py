"""Validates a container's probes and lifecycle hooks."""

from orchestra.objects import names
from orchestra.objects.pods.signals import SIGNALS
from orchestra.objects.validation.ports import validate_port_number, validate_port_reference
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

_SCHEMES = ("HTTP", "HTTPS")


def validate_probes(errors: FieldErrors, container: core.Container, path: str) -> None:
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


def validate_lifecycle(errors: FieldErrors, lifecycle: core.Lifecycle, path: str, grace_seconds: int) -> None:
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
