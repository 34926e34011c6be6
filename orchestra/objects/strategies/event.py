"""The strategy for Event. The store deletes an Event after an hour."""

from collections.abc import Sequence

from orchestra.objects import names
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import time_since
from orchestra.objects.printers.description import Description, timestamp_text
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

DOCS = {
    "Event": {
        "": "A report of something that happened to an object. Events are deleted after an hour.",
        "action": "The action that was taken, or that failed.",
        "count": "How often the event occurred.",
        "eventTime": "When the event first occurred, with microseconds.",
        "firstTimestamp": "When the event first occurred.",
        "involvedObject": "The object that the event is about.",
        "lastTimestamp": "When the event last occurred.",
        "message": "A human-readable description.",
        "reason": "A machine-readable reason in CamelCase.",
        "related": "A second object that the event is about.",
        "reportingComponent": "The component that reports the event.",
        "reportingInstance": "The instance of that component.",
        "series": "The number of occurrences, and the time of the last one.",
        "source": "The component that reports the event, and its node.",
        "type": "Normal or Warning.",
    },
}
# An Event about a cluster-scoped object must be in one of these namespaces.
_CLUSTER_NAMESPACES = ("default", "kube-system")


class EventStrategy(Strategy[core.Event]):
    """An Event is normally in the namespace of the object that it is about."""

    has_time_to_live = True
    allows_create_on_update = True
    name_syntax = "path_segment"
    columns = ("LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE")
    wide_columns = ("SUBOBJECT", "SOURCE", "FIRST SEEN", "COUNT", "NAME")
    describes_events = "never"
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: core.Event) -> None:
        namespace = obj.metadata.namespace
        object_namespace = obj.involvedObject.namespace
        # An Event with an eventTime follows the newer rules of events.k8s.io, which allow another namespace.
        has_event_time = bool(obj.eventTime.seconds)
        if not object_namespace and namespace not in _CLUSTER_NAMESPACES:
            why = "does not match event.namespace: events of cluster-scoped objects are in default"
            errors.invalid("involvedObject.namespace", "", why)
        elif object_namespace not in ("", namespace) and not has_event_time:
            errors.invalid("involvedObject.namespace", object_namespace, "does not match event.namespace")
        if has_event_time:
            _validate_events_api_fields(errors, obj)

    def table_row(self, obj: core.Event, now_ns: int) -> list[str]:
        first = time_since(obj.firstTimestamp if obj.HasField("firstTimestamp") else obj.eventTime, now_ns)
        last = time_since(obj.lastTimestamp, now_ns) if obj.HasField("lastTimestamp") else first
        count = obj.count or 1
        if obj.HasField("series"):
            last = time_since(obj.series.lastObservedTime, now_ns)
            count = obj.series.count
        source = obj.source.component or obj.reportingComponent
        host = obj.source.host or obj.reportingInstance
        return [
            last,
            obj.type,
            obj.reason,
            f"{obj.involvedObject.kind.lower()}/{obj.involvedObject.name}".removesuffix("/"),
            obj.message.strip(),
            obj.involvedObject.fieldPath,
            f"{source}, {host}" if source and host else source or host,
            first,
            str(count),
            obj.metadata.name,
        ]

    def describe(self, out: Description, obj: core.Event, related: Sequence[ApiObject]) -> None:
        out.metadata(obj.metadata)
        involved = obj.involvedObject
        out.field("Type", obj.type)
        out.field("Reason", obj.reason)
        out.field(
            "Involved Object", f"{involved.kind} {involved.namespace}/{involved.name}".replace(" /", " ")
        )
        out.field("Count", obj.count)
        out.field("First Timestamp", timestamp_text(obj.firstTimestamp))
        out.field("Last Timestamp", timestamp_text(obj.lastTimestamp))
        out.field("Source", f"{obj.source.component} {obj.source.host}".strip())
        out.field("Message", obj.message.strip())


def _validate_events_api_fields(errors: FieldErrors, obj: core.Event) -> None:
    errors.check_required("reportingComponent", obj.reportingComponent, names.qualified_name)
    for field, limit in (("reportingInstance", 128), ("action", 128), ("reason", 128), ("message", 1024)):
        text = getattr(obj, field)
        if len(text) > limit:
            errors.invalid(field, text, f"can have at most {limit} characters")
        elif not text and field != "message":
            errors.required(field)


STRATEGY = EventStrategy()
