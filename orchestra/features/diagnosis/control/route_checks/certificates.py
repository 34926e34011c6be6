"""The health check for the TLS certificates of Ingresses and Gateways.

Orchestra can issue these itself, as cert-manager does, and writes their status into an annotation of the
Ingress or Gateway. This module turns that status into an observation.
"""

from orchestra.features.diagnosis.control.formatting import sentence
from orchestra.features.diagnosis.control.route_checks.observations import Cause, Observation
from orchestra.features.ingress.model.https import CertificateStatus
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.printers.ages import human_duration
from orchestra.pb import insight_v1_pb2 as pb

_WARNING_SECONDS = 14 * 86400
_PROBLEM_CHARS_MAX = 900


def expiry_warning(begins: int, expires: int, now: int) -> str:
    """Returns "expires in 3d" or "has expired" for a certificate whose renewal is overdue, or else ""."""
    # Certificates are normally renewed when a third of their lifetime is left. Warn only in the last
    # fifth, or a short-lived certificate would be reported before its renewal is due.
    if expires - now >= min(_WARNING_SECONDS, (expires - begins) // 5):
        return ""
    return f"expires in {human_duration(expires - now)}" if expires > now else "has expired"


def certificate_fault(obj: ApiObject, status: CertificateStatus, now: int) -> Observation | None:
    """Returns a fault if the certificate of an Ingress or a Gateway has a problem or expires soon.

    `now` is a Unix time in seconds. So are `status.begins` and `status.expires`, the certificate's notBefore
    and notAfter, which are 0 if there is no certificate.
    """
    metadata = obj.metadata
    subject = f"the certificate of {kind_of(obj).kind.lower()} {metadata.namespace}/{metadata.name}"
    remedy = f"see `orchestra certificate list -n {metadata.namespace}`"
    if status.expires and not status.issuer:
        # The Secret has a certificate that Orchestra has not issued.
        remedy = f'renew the Secret "{status.secret}", or delete it so that Orchestra makes one'
    when = expiry_warning(status.begins, status.expires, now) if status.expires else ""
    if not when and not status.problem:
        return None
    why = f": {status.problem[:_PROBLEM_CHARS_MAX]}" if status.problem else ""
    text = sentence(f"{subject} {when or 'has a problem'}{why}")
    state = pb.BUSY if status.expires > now else pb.BAD
    return Observation(state, text, advice=sentence(remedy), cause=Cause.CERTIFICATE)
