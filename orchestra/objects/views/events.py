"""Serves the stored Events of the core group as events.k8s.io/v1.

That API version renames some fields, and validates more strictly.
"""

from collections.abc import Mapping
from typing import Any, Final

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.codec.zero_values import same
from orchestra.objects.docs.events import EVENT_DOCS
from orchestra.objects.field_selectors import FieldRequirement, parse_field_selector
from orchestra.objects.kinds.resources import View
from orchestra.objects.times import is_unset
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core, events

# The view's fields that have another name in the store.
_STORED_NAMES: Final = {
    "regarding": "involvedObject",
    "note": "message",
    "reportingController": "reportingComponent",
    "deprecatedSource": "source",
    "deprecatedFirstTimestamp": "firstTimestamp",
    "deprecatedLastTimestamp": "lastTimestamp",
    "deprecatedCount": "count",
}
_SERVED_NAMES: Final = {stored: served for served, stored in _STORED_NAMES.items()}
# The only fields that an update through the view may change.
_CHANGEABLE: Final = ("metadata", "series")


class EventsView(View[core.Event, events.Event]):
    """Converts and validates Events for events.k8s.io/v1.

    That API requires an eventTime, which events written through the core group usually lack. Kubernetes
    serves it as null, and Kubernetes' Python client then rejects the whole list. So this view serves the time
    of the first occurrence in place of a missing eventTime, and drops it again when the event is written
    back. It does so only for *legacy* events, those that lack `action` or `reportingInstance`. The REST API
    rejects an event that has a real eventTime but lacks one of these fields (see `strategies/event.py`). That
    is how the substitute is told from a real eventTime.
    """

    message = events.Event
    docs = EVENT_DOCS

    def from_stored(self, obj: core.Event) -> events.Event:
        served = events.Event(**_renamed(obj, _SERVED_NAMES))
        if is_unset(obj.eventTime) and _is_legacy(obj):
            seconds = _first_seen(obj)
            if seconds:
                served.eventTime.seconds = seconds
        return served

    def to_stored(self, obj: events.Event) -> core.Event:
        stored = core.Event(**_renamed(obj, _STORED_NAMES))
        if _is_legacy(stored) and (obj.eventTime.seconds, obj.eventTime.nanos) == (_first_seen(stored), 0):
            stored.ClearField("eventTime")
        return stored

    def stored_selector(self, text: str) -> str:
        """Translates the paths in a field selector from the view's field names to the stored ones."""
        requirements = []
        for requirement in parse_field_selector(text, events.Event).requirements:
            first, dot, rest = requirement.path.partition(".")
            path = _STORED_NAMES.get(first, first) + dot + rest
            requirements.append(FieldRequirement(path, requirement.value, requirement.negated))
        return ",".join(map(str, requirements))

    def violations(self, new: core.Event, old: core.Event | None) -> list[Violation]:
        """Checks the rules that apply only to writes through the view. `old` is None for a create."""
        errors = FieldErrors()
        if new.HasField("series") and (old is None or not same(new.series, old.series)):
            if new.series.count < 2:
                errors.invalid("series.count", value="", detail="should be at least 2")
            if is_unset(new.series.lastObservedTime):
                errors.required("series.lastObservedTime")
        if old is None:
            _validate_new(errors, new)
        else:
            for field in core.Event.DESCRIPTOR.fields_by_name:
                if field not in _CHANGEABLE and not same(_only(new, field), _only(old, field)):
                    # Kubernetes' errors use the stored names of the fields, except for this one.
                    path = _SERVED_NAMES[field] if field == "reportingComponent" else field
                    errors.immutable(path, value=getattr(new, field))
        return errors.violations


def _is_legacy(event: core.Event) -> bool:
    return not (event.action and event.reportingInstance)


def _first_seen(event: core.Event) -> int:
    return event.firstTimestamp.seconds or event.metadata.creationTimestamp.seconds


def _renamed(obj: Any, renames: Mapping[str, str]) -> dict[str, Any]:
    fields = {renames.get(field.name, field.name): value for field, value in obj.ListFields()}
    if "series" in fields:
        # Each API group has its own EventSeries message, so the value is passed as a dictionary.
        fields["series"] = {field.name: value for field, value in obj.series.ListFields()}
    return fields


def _only(event: Any, field: str) -> core.Event:
    """Returns an Event that has only this field of `event`, for comparison."""
    return core.Event(**{field: getattr(event, field)}) if event.HasField(field) else core.Event()


def _validate_new(errors: FieldErrors, event: core.Event) -> None:
    if event.metadata.name:
        errors.check("metadata.name", event.metadata.name, names.dns_subdomain)
    if is_unset(event.eventTime):
        errors.required("eventTime")
    if event.type not in ("Normal", "Warning"):
        errors.invalid("type", value="", detail=f"has invalid value: {event.type[:64]}")
    for field, is_set in (
        ("firstTimestamp", not is_unset(event.firstTimestamp)),
        ("lastTimestamp", not is_unset(event.lastTimestamp)),
        ("count", event.count),
        ("source", event.source.component or event.source.host),
    ):
        if is_set:
            errors.invalid(field, value="", detail="needs to be unset")


VIEW = EventsView()
