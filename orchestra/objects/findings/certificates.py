"""The faults of the certificates that Ingresses and Gateways ask for, from what the leader has noted on them.

The diagnosis of sites (control/insight/route_checks) reports them.
"""

from orchestra.objects.findings.finding import Finding
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.network.https import Standing
from orchestra.objects.printers.ages import human_duration

_WARNING_SECONDS = 14 * 86400


def standing_finding(obj: ApiObject, standing: Standing, now: int) -> Finding | None:
    """Returns the finding for a certificate that has a problem or is near its end. `now` is a Unix time."""
    its = obj.metadata
    what = f"the certificate of {kind_of(obj).kind.lower()} {its.namespace}/{its.name}"
    remedy = f"see `orchestra certificate list -n {its.namespace}`"
    if standing.expires and not standing.issuer:
        remedy = f'renew the Secret "{standing.secret}", or delete it so that Orchestra makes one'
    left = standing.expires - now
    # A short-lived certificate is near its end only well after its renewal was due.
    if standing.expires and left < min(_WARNING_SECONDS, (standing.expires - standing.begins) // 5):
        when = f"expires in {human_duration(left)}" if left > 0 else "has expired"
        why = f": {standing.problem}" if standing.problem else ""
        return Finding(f"{what} {when}{why}", remedy, False)
    return Finding(f"{what} has a problem: {standing.problem}", remedy, False) if standing.problem else None
