"""Field documentation for Events in the API group events.k8s.io."""

EVENT_DOCS = {
    "Event": {
        "": "A report of something that happened to an object. Events are deleted after an hour.",
        "action": "The action that was taken, or that failed.",
        "deprecatedCount": "The field `count` of an Event in the core API group.",
        "deprecatedFirstTimestamp": "The field `firstTimestamp` of an Event in the core API group.",
        "deprecatedLastTimestamp": "The field `lastTimestamp` of an Event in the core API group.",
        "deprecatedSource": "The field `source` of an Event in the core API group.",
        "eventTime": "When the event first occurred, with microseconds.",
        "note": "A human-readable description.",
        "reason": "A machine-readable reason in CamelCase.",
        "regarding": "The object that the event is about.",
        "related": "A second object that the event is about.",
        "reportingController": "The component that reports the event.",
        "reportingInstance": "The instance of that component.",
        "series": "The number of occurrences, and the time of the last one.",
        "type": "Normal or Warning.",
    },
    "EventSeries": {
        "": "How often an event was repeated.",
        "count": "The number of occurrences, at least 2.",
        "lastObservedTime": "When the event last occurred.",
    },
}
