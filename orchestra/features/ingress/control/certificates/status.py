"""Reports the status of TLS certificates on the Ingresses and Gateways that request them.

It writes each Secret's `CertificateStatus` into STATUS_ANNOTATION of each requester, and records an Event for
each change.
"""

import json
from collections.abc import Mapping
from urllib.parse import urlsplit

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.recorder import EventType
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.features.ingress.control.certificates.desired_certificates import summarize
from orchestra.features.ingress.control.certificates.requesters import RequesterIndex, RequesterRef, SecretKey
from orchestra.features.ingress.model.https import (
    CLUSTER,
    STATUS_ANNOTATION,
    CertificateStatus,
    encode_certificate_statuses,
    read_certificate_statuses,
)
from orchestra.informers import Informer
from orchestra.objects.kinds import kind_of
from orchestra.objects.times import format_seconds

# The text of a Secret's problem is cut to this length in Events and in the annotation.
_PROBLEM_CHARS_MAX = 900


def events_for_change(
    before: CertificateStatus | None, after: CertificateStatus
) -> list[tuple[EventType, str, str]]:
    """Returns (type, reason, message) of the Events for a change of a certificate's status."""
    events: list[tuple[EventType, str, str]] = []
    secret = f'the Secret "{after.secret}"'
    hosts = summarize(after.hosts).replace(";", ",")
    issuer = "the cluster's authority" if after.issuer == CLUSTER else urlsplit(after.issuer).netloc
    is_new = before is None or (
        (before.issuer, before.begins, before.expires) != (after.issuer, after.begins, after.expires)
    )
    if is_new and after.expires and after.issuer:
        text = f"{issuer} has issued a certificate for {hosts} into {secret}, valid until"
        events.append(("Normal", "CertificateIssued", f"{text} {format_seconds(after.expires)}"))
    elif is_new and after.expires:
        events.append(
            ("Normal", "CertificateKept", f"Orchestra has not made {secret}, and leaves it as it is")
        )
    elif is_new and not after.problem and after.issuer != CLUSTER:
        events.append(("Normal", "CertificateOrdered", f"Asking {issuer} for a certificate for {hosts}"))
    if after.problem and (before is None or (before.problem, before.next) != (after.problem, after.next)):
        again = f". The next attempt is at {format_seconds(after.next)}" if after.next else ""
        text = f"For {secret}: {after.problem[:_PROBLEM_CHARS_MAX]}" if after.secret else after.problem
        events.append(("Warning", "CertificateFailed", text + again))
    return [
        (type, reason, text.replace("the", "The", 1) if text.startswith("the ") else text)
        for type, reason, text in events
    ]


class CertificateStatusReconciler:
    """Reconciles Ingresses and Gateways.

    After a restart or a change of leader, it takes the statuses in STATUS_ANNOTATION as already reported, so
    that it does not record their Events again.
    """

    def __init__(
        self,
        context: ControllerContext,
        requesters: RequesterIndex,
        statuses: Mapping[SecretKey, CertificateStatus],
    ) -> None:
        self.queue: WorkQueue[RequesterRef] = WorkQueue(rng=context.rng)
        self.informers: tuple[Informer, ...] = ()
        self._objects = context.objects
        self._requesters = requesters
        self._statuses = statuses
        self._recorder = context.recorder("certificates")
        # The uid and the last reported statuses of each object. The annotation is not enough: the cached
        # object may not show it yet, or the API may have refused the write of the annotation.
        self._reported: dict[RequesterRef, tuple[str, list[CertificateStatus]]] = {}

    def all_keys(self) -> list[RequesterRef]:
        return list(self._requesters.objects)

    def status_changed(self, key: SecretKey) -> None:
        """Queues the objects that request a Secret."""
        for ref in self._requesters.secrets.get(key, ()):
            self.queue.add(ref)

    async def reconcile(self, key: RequesterRef) -> ReconcileResult:
        """Records Events for what has changed, and writes the annotation if it differs."""
        requester = self._requesters.objects.get(key)
        uid, reported = self._reported.pop(key, ("", []))
        if requester is None:
            return DONE
        metadata = requester.obj.metadata
        desired = requester.desired
        before = {
            each.secret: each
            for each in (reported if uid == metadata.uid else read_certificate_statuses(metadata.annotations))
        }
        # Invalid requests are reported as a status with an empty Secret name.
        statuses = [CertificateStatus("", problem=summarize(desired.problems))] if desired.problems else []
        for name, hosts in sorted(desired.secrets.items()):
            if found := self._statuses.get((key.namespace, name)) or before.get(name):
                # Several objects can share a Secret, whose certificate then covers the hosts of them all.
                # Report only this object's hosts.
                own = tuple(each for each in found.hosts if each in hosts) or tuple(sorted(hosts))
                statuses.append(found._replace(hosts=own, problem=found.problem[:_PROBLEM_CHARS_MAX]))
        for each in statuses:
            for event in events_for_change(before.get(each.secret), each):
                self._recorder.record(requester.obj, *event)
        if statuses:
            self._reported[key] = metadata.uid, statuses
        text = encode_certificate_statuses(statuses) if statuses else None
        if metadata.annotations.get(STATUS_ANNOTATION) != text:
            patch = json.dumps(
                {"metadata": {"uid": metadata.uid, "annotations": {STATUS_ANNOTATION: text}}}
            ).encode()
            await unless_gone(
                self._objects.patch(kind_of(requester.obj), metadata.namespace, metadata.name, "merge", patch)
            )
        return DONE
