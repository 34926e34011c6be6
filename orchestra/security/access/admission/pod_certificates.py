"""Checks who creates a PodCertificateRequest, and who answers it.

Signers trust the spec of a request without an approval. So a node may name only a pod that it runs, with that
pod's ServiceAccount and one of its signers.
"""

from typing import Final

from orchestra.apiserver.admission.contract import CREATE, Request
from orchestra.base.errors import invalid
from orchestra.objects.codec.zero_values import same
from orchestra.objects.kinds import NODE, POD, SERVICE_ACCOUNT
from orchestra.objects.pods.service_accounts import account_of, projected_certificates
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.times import format_time
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb.certificates import PodCertificateRequest
from orchestra.security.access.admission.certificate_signing import may_for_signer
from orchestra.security.access.authz.authorizer import CachingAuthorizer
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

_CLOCK_SKEW_SECONDS: Final = 300
# With this verb, a role lets a node ask a signer that the pod does not name. The resource is the signer's
# name with ":" for "/", and the name is the ServiceAccount's.
_ANY_SIGNER_VERB: Final = "request-serviceaccounts-podcertificate-signer"


async def node_refusal(
    authorizer: CachingAuthorizer, node: str, request: Request[PodCertificateRequest]
) -> str:
    """Returns why a node may not make this write, or "" if it may."""
    if request.operation is not CREATE:
        return f"unexpected operation {request.operation}"
    spec = request.obj.spec
    namespace = request.namespace
    if spec.nodeName != node:
        return f'spec.nodeName is "{spec.nodeName}", which is not the requesting node "{node}"'
    nodes = authorizer.cache(NODE)
    pods = authorizer.cache(POD)
    accounts = authorizer.cache(SERVICE_ACCOUNT)
    await authorizer.catch_up()
    pod = pods.get(namespace, spec.podName)
    title = f'pod "{namespace}/{spec.podName}"'
    if pod is None or pod.spec.nodeName != node:
        return f'{title} is not running on node "{node}"'
    if mirrored_hash(pod):
        return f"{title} is a mirror pod"
    if spec.serviceAccountName != account_of(pod):
        return f'{title} does not have the service account "{spec.serviceAccountName}"'
    for subject, found, uid in (
        (f'node "{node}"', nodes.get("", node), spec.nodeUID),
        (title, pod, spec.podUID),
        (f"the service account of {title}", accounts.get(namespace, account_of(pod)), spec.serviceAccountUID),
    ):
        if found is None or found.metadata.uid != uid:
            return f'{subject} does not have the UID "{uid}"'
    if any(each.signerName == spec.signerName for _, _, each in projected_certificates(pod)):
        return ""
    resource = spec.signerName.replace("/", ":")
    right = Attributes(_ANY_SIGNER_VERB, request.kind.group, resource, namespace, spec.serviceAccountName)
    if await CALLER.get().may(right):
        return ""
    return f'{title} does not mount a podCertificate projected volume for signer "{spec.signerName}"'


async def check_answer(request: Request[PodCertificateRequest], now_seconds: int) -> None:
    """Checks a write of the status. Raises Invalid, as Kubernetes does even for a lack of permission."""
    status = request.obj.status
    if same(status, request.existing.status):
        return
    errors = FieldErrors()
    signer = request.existing.spec.signerName
    if status.certificateChain and abs(status.notBefore.seconds - now_seconds) >= _CLOCK_SKEW_SECONDS:
        why = "must be set to within 5 minutes of the API server's current time"
        errors.invalid("status.notBefore", format_time(status.notBefore), why)
    elif not await may_for_signer("sign", signer):
        user = CALLER.get().user.name
        errors.forbidden("spec.signerName", f'User "{user}" is not permitted to "sign" for signer "{signer}"')
    if errors.violations:
        raise invalid(request.kind.kind, request.name, errors.violations)
