"""Parses the options of a request for a container's log, for `pods/log` and the kubelet's /containerLogs."""

from orchestra.base.errors import BadRequest, Violation, invalid
from orchestra.objects.query_parameters import Query
from orchestra.objects.times import parse_time
from orchestra.pb import api_v1_logs_pb2 as logs


def log_options(query: Query, pod: str) -> logs.LogOptions:
    """Parses the query parameters of Kubernetes' PodLogOptions. Raises: BadRequest, Invalid."""
    options = logs.LogOptions(
        container=query.text("container"),
        follow=query.flag("follow"),
        previous=query.flag("previous"),
        timestamps=query.flag("timestamps"),
        tail_lines=query.number("tailLines"),
        limit_bytes=query.number("limitBytes"),
        since_seconds=query.number("sinceSeconds"),
    )
    if since := query.text("sinceTime"):
        try:
            options.since_time.CopyFrom(parse_time(since))
        except ValueError:
            raise BadRequest(f'sinceTime has to be a time in RFC 3339, and is "{since[:40]}"') from None
    violations = []
    for name, minimum, rule in (
        ("tailLines", 0, "greater than or equal to 0"),
        ("limitBytes", 1, "greater than 0"),
        ("sinceSeconds", 1, "greater than 0"),
    ):
        value = query.number(name)
        if value is not None and value < minimum:
            violations.append(Violation(name, f"Invalid value: {value}: must be {rule}"))
    if since and options.HasField("since_seconds"):
        why = "Forbidden: at most one of `sinceTime` or `sinceSeconds` may be specified"
        # The error concerns two fields, so it has the placeholder "[]" instead of a field's path.
        violations.append(Violation(path="[]", message=why, reason="FieldValueForbidden"))
    if violations:
        raise invalid("PodLogOptions", pod, violations)
    return options
