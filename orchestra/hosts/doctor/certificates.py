"""The faults of the certificates of Ingresses and Gateways, from what the leader has noted on them."""

from collections.abc import Iterable, Iterator

from orchestra.objects.findings.finding import Finding
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.network.https import read_standings
from orchestra.objects.printers.ages import duration

_WARNING_SECONDS = 14 * 86400


def certificate_findings(objects: Iterable[ApiObject], now: int) -> Iterator[Finding]:
    """Yields a finding for each certificate that has a problem, or is near its end. now: a Unix time."""
    for obj in objects:
        its, kind = obj.metadata, kind_of(obj).kind.lower()
        for each in read_standings(its.annotations):
            what, left = f"the certificate of {kind} {its.namespace}/{its.name}", each.expires - now
            remedy = f"see `orchestra certificate list -n {its.namespace}`"
            if each.expires and not each.issuer:
                remedy = f'renew the Secret "{each.secret}", or delete it so that Orchestra makes one'
            # A short-lived certificate is near its end only well after its renewal was due.
            if each.expires and left < min(_WARNING_SECONDS, (each.expires - each.begins) // 5):
                when = f"expires in {duration(left)}" if left > 0 else "has expired"
                yield Finding(f"{what} {when}" + f": {each.problem}" * bool(each.problem), remedy, False)
            elif each.problem:
                yield Finding(f"{what} has a problem: {each.problem}", remedy, False)
