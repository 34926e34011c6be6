"""The fuzz target for the settings and the stored state of notifications, and for the texts that they quote."""

from contextlib import suppress

from orchestra.features.diagnosis.control.notifications.messages import fit, without_secrets
from orchestra.features.diagnosis.control.notifications.stored_state import ChannelState, decode_state
from orchestra.features.diagnosis.control.notifications.tracker import (
    Incident,
    ProblemKey,
    Report,
    Severity,
    Tracker,
)
from orchestra.features.diagnosis.model.notifications import mutes_data, read_destination, read_mutes
from orchestra.objects.workloads.applications import ObjectName

_INCIDENT = Incident(
    Report(Severity.PROBLEM, "a", "b", ObjectName("a", "b", "Job")), 1, confirmed=Severity.PROBLEM
)
SEEDS = [
    b"https://a:b@example.org/c?token=d\n120\nHome",
    b"* node/n[1-3] 0\nshop * 99\n",
    ChannelState(Tracker([(ProblemKey("a", "job/b"), _INCIDENT)])).encode(),
]


def notifications(data):
    text = data.decode(errors="replace")
    with suppress(ValueError):
        assert read_destination(
            dict(zip(("url", "after", "title"), data.split(b"\n"), strict=False))
        ).service.isalnum()
    with suppress(ValueError):
        decode_state(data)
    mutes = read_mutes({"mutes": text}, now=1)
    assert read_mutes(mutes_data(mutes), now=1) == mutes
    for mute in mutes:
        mute.matches("shop", "node/n1")
    assert len(fit([without_secrets(text)] * 3, 300).encode()) <= 300
