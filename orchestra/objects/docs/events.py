"""What `explain` says of Events in the form of events.k8s.io."""

EVENT_DOCS = {
    "Event": {
        "": "A report of something that happened to an object. Events are deleted after an hour.",
        "action": "The action that was taken or has failed.",
        "deprecatedCount": "The field `count` of the core group's form.",
        "deprecatedFirstTimestamp": "The field `firstTimestamp` of the core group's form.",
        "deprecatedLastTimestamp": "The field `lastTimestamp` of the core group's form.",
        "deprecatedSource": "The field `source` of the core group's form.",
        "eventTime": "When the event first occurred, with microseconds.",
        "note": "A description for humans.",
        "reason": "The reason, in one word for programs.",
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
