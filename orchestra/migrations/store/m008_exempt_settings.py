"""Up to 0.7.0, controllers created some pods that Kubernetes refuses. This lets their workloads go on.

It does not create a missing ServiceAccount, because a RoleBinding may name it, and the pods would gain its
rights.
"""

from functools import partial

from orchestra.migrations.store.migration import HasKey, Migration, OldStore
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import SERVICE_ACCOUNT, ApiObject
from orchestra.objects.pods.admission.exemptions import EXEMPT_SETTINGS, WORKLOAD_KINDS
from orchestra.objects.pods.service_accounts import DEFAULT


def exempt(workload: ApiObject, has_key: HasKey) -> None:
    template = template_of(workload)
    assert template is not None
    spec = template.spec
    account = spec.serviceAccountName or spec.serviceAccount or DEFAULT
    settings = []
    if account != DEFAULT and not has_key(SERVICE_ACCOUNT.key(workload.metadata.namespace, account)):
        settings.append(f"serviceAccountName={account}")
    if spec.preemptionPolicy == "Never" and not spec.priorityClassName:
        settings.append("preemptionPolicy=Never")
    if spec.nodeName and spec.schedulingGates:
        settings.append(f"nodeName={spec.nodeName}")
    if settings:
        workload.metadata.annotations[EXEMPT_SETTINGS] = ",".join(settings)


async def exempt_all(store: OldStore) -> None:
    found = (await store.objects.list(SERVICE_ACCOUNT)).items
    accounts = {SERVICE_ACCOUNT.key(each.metadata.namespace, each.metadata.name) for each in found}
    for kind in WORKLOAD_KINDS:
        await store.convert_all(kind, partial(exempt, has_key=accounts.__contains__))


MIGRATION = Migration(run=exempt_all, backup_converters=dict.fromkeys(WORKLOAD_KINDS, exempt))
