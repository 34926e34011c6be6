"""The strategy for APIService."""

from orchestra.objects import names
from orchestra.objects.aggregation import AVAILABLE, LOCAL_REASON_AND_MESSAGE, available_condition
from orchestra.objects.docs.extensions import API_SERVICE_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import time_from_ns
from orchestra.objects.validation.field_checks import check_supported, with_paths
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.validation.webhooks import set_client_defaults, validate_service
from orchestra.pb import apiregistration

APIService = apiregistration.APIService


class ApiServiceStrategy(Strategy[APIService]):
    update_requires_resource_version = True
    metadata_writable_via_status = ()
    # `validate` restricts the name further, to the form VERSION.GROUP.
    name_syntax = "path_segment"
    has_generation = False
    columns = ("NAME", "SERVICE", "AVAILABLE", "AGE")
    docs = API_SERVICE_DOCS

    def set_defaults(self, obj: APIService) -> None:
        # Defaults spec.service.port to 443.
        set_client_defaults(obj.spec)

    def prepare_create(self, obj: APIService, now_ns: int) -> None:
        # An APIService without a Service is local: the masters serve its API themselves, so it is always
        # available.
        if not obj.spec.HasField("service"):
            reason, message = LOCAL_REASON_AND_MESSAGE
            now = time_from_ns(now_ns)
            obj.status.conditions.add(
                type=AVAILABLE, status="True", lastTransitionTime=now, reason=reason, message=message
            )

    def validate(self, errors: FieldErrors, obj: APIService) -> None:
        spec = obj.spec
        name = f"{spec.version}.{spec.group}"
        if obj.metadata.name != name:
            # `name` is truncated in the message, because an invalid version or group can have any length.
            errors.invalid(
                "metadata.name", obj.metadata.name, f'must be `spec.version+"."+spec.group`: "{name[:320]}"'
            )
        if spec.group or spec.version != "v1":
            errors.check_required(
                "spec.group", spec.group, names.dns_subdomain, "only v1 may have an empty group"
            )
        errors.check("spec.version", spec.version, names.dns_1035_label)
        for field, maximum in (("groupPriorityMinimum", 20_000), ("versionPriority", 1000)):
            if not 0 < getattr(spec, field) <= maximum:
                errors.invalid(
                    f"spec.{field}", getattr(spec, field), f"must be positive and less than {maximum}"
                )
        if spec.HasField("service"):
            validate_service(errors, spec.service, "spec.service")
            if spec.insecureSkipTLSVerify and spec.caBundle:
                errors.invalid("spec.insecureSkipTLSVerify", True, "may not be true if caBundle is present")
            return
        if spec.caBundle:
            errors.invalid(
                "spec.caBundle", f"{len(spec.caBundle)} bytes", "local APIServices may not have a caBundle"
            )
        if spec.insecureSkipTLSVerify:
            errors.invalid(
                "spec.insecureSkipTLSVerify", True, "local APIServices may not have insecureSkipTLSVerify"
            )

    def validate_status_update(self, errors: FieldErrors, new: APIService, old: APIService) -> None:
        for path, condition in with_paths("status.conditions", new.status.conditions):
            check_supported(errors, f"{path}.status", condition.status, ("True", "False", "Unknown"))

    def table_row(self, obj: APIService, now_ns: int) -> list[str]:
        service = obj.spec.service
        available = "Unknown"
        condition = available_condition(obj)
        if condition is not None:
            available = condition.status
            if condition.status != "True" and condition.reason:
                available += f" ({condition.reason})"
        server = f"{service.namespace}/{service.name}" if obj.spec.HasField("service") else "Local"
        return [obj.metadata.name, server, available, age(obj.metadata, now_ns)]


STRATEGY = ApiServiceStrategy()
