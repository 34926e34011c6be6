"""The commands about certificates work on Gateways, which are custom objects."""

import yaml

from orchestra.features.diagnosis.control.route_checks.certificates import certificate_fault
from orchestra.features.ingress.commands.https_certificates import list_ingresses_and_gateways
from orchestra.features.ingress.model.https import (
    RETRY,
    STATUS_ANNOTATION,
    CertificateStatus,
    encode_certificate_statuses,
    read_certificate_statuses,
)
from orchestra.objects.network.gateways import GROUP

DEFINITION = f"""
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: gateways.{GROUP}, annotations: {{api-approved.kubernetes.io: unapproved}}}}
spec:
  group: {GROUP}
  scope: Namespaced
  names: {{kind: Gateway, plural: gateways}}
  versions: [{{name: v1, served: true, storage: true, schema: {{openAPIV3Schema: {{type: object}}}}}}]
"""
# The shell's master lacks the definitions that real ones bundle.
LISTENER_SETS = DEFINITION.replace("gateways", "listenersets").replace("Gateway", "ListenerSet")


async def test_list_retry_and_the_doctor(shell):
    noted = {
        STATUS_ANNOTATION: encode_certificate_statuses(
            [CertificateStatus("tls", ("nas",), "cluster", problem="refused")]
        )
    }
    gateway = {
        "apiVersion": f"{GROUP}/v1",
        "kind": "Gateway",
        "metadata": {"name": "g", "annotations": noted},
    }
    shell.write("g.yaml", DEFINITION, LISTENER_SETS, yaml.safe_dump(gateway))
    await shell.good("apply -f g.yaml")

    listed = await shell.good("certificate list --no-headers")
    assert listed.split() == ["tls", "gateway/g", "nas", "cluster", "<none>", "<none>", "refused"]
    assert "is tried again" in await shell.good("certificate retry gateway/g")
    assert RETRY in await shell.good("get gateway g -o yaml")
    [found] = await list_ingresses_and_gateways(shell.client, "", print)
    fault = certificate_fault(found, *read_certificate_statuses(found.metadata.annotations), 0)
    assert fault.text == "The certificate of gateway default/g has a problem: refused."
