"""The controller that tells users how their certificates stand: in an annotation, and in events."""

import json
from collections.abc import Mapping
from urllib.parse import urlsplit

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.control.edge.certificates.desired_certificates import summary
from orchestra.control.edge.certificates.requesters import Askers, Ref, SecretKey
from orchestra.objects.kinds import kind_of
from orchestra.objects.network.https import CLUSTER, STANDINGS, Standing, read_standings, standings_text
from orchestra.objects.times import format_seconds
from orchestra.store.events import EventType
from orchestra.store.informer import Informer


def news(before: Standing | None, now: Standing) -> list[tuple[EventType, str, str]]:
    """The events for a change of a certificate's standing."""
    events: list[tuple[EventType, str, str]] = []
    secret = f'the Secret "{now.secret}"'
    hosts = summary(now.hosts).replace(";", ",")
    issuer = "the cluster's authority" if now.issuer == CLUSTER else urlsplit(now.issuer).netloc
    is_new = before is None or before[2:5] != now[2:5]
    if is_new and now.expires and now.issuer:
        text = f"{issuer} has issued a certificate for {hosts} into {secret}, valid until"
        events.append(("Normal", "CertificateIssued", f"{text} {format_seconds(now.expires)}"))
    elif is_new and now.expires:
        events.append(
            ("Normal", "CertificateKept", f"Orchestra has not made {secret}, and leaves it as it is")
        )
    elif is_new and not now.problem and now.issuer != CLUSTER:
        events.append(("Normal", "CertificateOrdered", f"Asking {issuer} for a certificate for {hosts}"))
    if now.problem and (before is None or (before.problem, before.next) != (now.problem, now.next)):
        again = f". The next attempt is at {format_seconds(now.next)}" if now.next else ""
        text = f"For {secret}: {now.problem:.900}" if now.secret else now.problem
        events.append(("Warning", "CertificateFailed", text + again))
    return [
        (type, reason, text.replace("the", "The", 1) if text.startswith("the ") else text)
        for type, reason, text in events
    ]


class StandingsReconciler:
    """Its keys are the Ingresses and Gateways. The annotation tells a new leader what has been said."""

    def __init__(
        self, context: ControllerContext, askers: Askers, standings: Mapping[SecretKey, Standing]
    ) -> None:
        self.queue: WorkQueue[Ref] = WorkQueue(rng=context.objects.rng)
        self.informers: tuple[Informer, ...] = ()
        self._objects = context.objects
        self._askers = askers
        self._standings = standings
        self._recorder = context.recorder("certificates")
        # What was told of an object whose cache may not show it yet, or which refuses the annotation.
        self._told: dict[Ref, tuple[str, list[Standing]]] = {}

    def all_keys(self) -> list[Ref]:
        """Every object."""
        return list(self._askers.objects)

    def standing_changed(self, key: SecretKey) -> None:
        """Has the objects of a Secret reconciled."""
        for ref in self._askers.secrets.get(key, ()):
            self.queue.add(ref)

    async def reconcile(self, key: Ref) -> ReconcileResult:
        """Records what is news, and writes the annotation if it differs."""
        asker = self._askers.objects.get(key)
        (uid, told) = self._told.pop(key, ("", []))
        if asker is None:
            return DONE
        its = asker.obj.metadata
        wishes = asker.wishes
        before = {each.secret: each for each in (told if uid == its.uid else read_standings(its.annotations))}
        standings = [Standing("", problem=summary(wishes.problems))] if wishes.problems else []
        for name, hosts in sorted(wishes.secrets.items()):
            if found := self._standings.get((key.namespace, name)) or before.get(name):
                # Other objects may have more hosts in the same Secret.
                own = tuple(each for each in found.hosts if each in hosts) or tuple(sorted(hosts))
                standings.append(found._replace(hosts=own, problem=found.problem[:900]))
        for each in standings:
            for event in news(before.get(each.secret), each):
                self._recorder.record(asker.obj, *event)
        if standings:
            self._told[key] = its.uid, standings
        text = standings_text(standings) if standings else None
        if its.annotations.get(STANDINGS) != text:
            patch = json.dumps({"metadata": {"uid": its.uid, "annotations": {STANDINGS: text}}}).encode()
            await unless_gone(
                self._objects.patch(kind_of(asker.obj), its.namespace, its.name, "merge", patch)
            )
        return DONE
