"""The state of a destination that the next leader needs, and its encoding in the store."""

import json
from dataclasses import dataclass, field

from orchestra.features.diagnosis.control.notifications.tracker import (
    Incident,
    Report,
    Tracker,
)
from orchestra.objects.problems.problem import ProblemKey, Severity
from orchestra.objects.workloads.applications import ObjectName


@dataclass(slots=True)
class ChannelState:
    tracker: Tracker = field(default_factory=Tracker)
    # `Destination.test` of the last test message that has arrived.
    tested: str = ""
    # Why the last attempt has failed, and the Unix time since which all have. A success clears both.
    failure: str = ""
    failing_since: int = 0
    # Whether that attempt has reached some of the recipients.
    is_partial: bool = False

    def version(self) -> object:
        """Changes when the state must be stored. Texts do not count, since they have ages and counts."""
        incidents = self.tracker.incidents.items()
        progress = {
            key: (it.confirmed, it.told, it.told_at, it.ended) for key, it in incidents if it.confirmed
        }
        return self.tested, self.failing_since, self.is_partial, progress

    def encode(self) -> bytes:
        incidents = [
            {
                "namespace": key.namespace,
                "id": key.id,
                "name": each.report.name,
                "text": each.report.text,
                "subject": each.report.subject,
                "is_past": each.report.is_past,
                "began": each.began,
                "ended": each.ended,
                "told_at": each.told_at,
                "confirmed": each.confirmed,
                "told": each.told,
            }
            for key, each in self.tracker.incidents.items()
            if each.confirmed
        ]
        fields = {
            "tested": self.tested,
            "failure": self.failure,
            "failing_since": self.failing_since,
            "is_partial": self.is_partial,
        }
        return json.dumps({**fields, "incidents": incidents}, ensure_ascii=False).encode()


def decode_state(data: bytes) -> ChannelState:
    """Reverses `ChannelState.encode`. Raises: ValueError."""
    tracker = Tracker()
    try:
        fields = json.loads(data)
        for each in fields["incidents"]:
            confirmed = Severity(each["confirmed"])
            subject = ObjectName(*map(str, each["subject"])) if each["subject"] else None
            tracker.incidents[ProblemKey(str(each["namespace"]), str(each["id"]))] = Incident(
                Report(
                    confirmed,
                    str(each["name"]),
                    str(each["text"]),
                    subject,
                    is_past=bool(each.get("is_past")),
                ),
                began=int(each["began"]),
                ended=int(each["ended"]),
                told_at=int(each["told_at"]),
                confirmed=confirmed,
                told=Severity(each["told"]),
            )
        return ChannelState(
            tracker,
            str(fields["tested"]),
            str(fields["failure"]),
            int(fields["failing_since"]),
            bool(fields.get("is_partial")),
        )
    except (KeyError, TypeError, OverflowError, RecursionError) as error:
        raise ValueError(f"the record is malformed: {error!r}") from None
