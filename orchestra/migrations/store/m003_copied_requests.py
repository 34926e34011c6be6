"""0.3.0 copied a pod template's limits into its missing requests, which then no longer followed the limits.

A changed template would have another hash. So this adds the copies to the last applied manifest instead, and
the next apply removes them. That starts no rollout, because a pod gets the same requests by default.
"""

import json
from functools import partial

from orchestra.migrations.store.last_applied import applied_container, applied_manifest
from orchestra.migrations.store.migration import Migration
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import CRON_JOB, DAEMON_SET, DEPLOYMENT, REPLICA_SET, STATEFUL_SET, ApiObject
from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.pb import core


def record_copies(pod_spec_path: str, workload: ApiObject) -> None:
    manifest = applied_manifest(workload)
    template = template_of(workload)
    if manifest is None or template is None:
        return
    for field in ("containers", "initContainers"):
        for container in getattr(template.spec, field):
            match applied_container(manifest, pod_spec_path, field, container.name):
                case {"resources": {"limits": dict(limits)} as stated}:
                    requests = stated.get("requests") or {}
                    if not isinstance(requests, dict):
                        continue
                    if copies := (_equal_to_limit(container) & limits.keys()) - requests.keys():
                        stated["requests"] = requests | {name: limits[name] for name in copies}
                        text = json.dumps(manifest, sort_keys=True, separators=(",", ":"))
                        workload.metadata.annotations[LAST_APPLIED] = text + "\n"


def _equal_to_limit(container: core.Container) -> set[str]:
    limits = container.resources.limits
    return {name for name, request in container.resources.requests.items() if limits.get(name) == request}


MIGRATION = Migration(
    converters={
        **dict.fromkeys(
            (DEPLOYMENT, REPLICA_SET, DAEMON_SET, STATEFUL_SET), partial(record_copies, "spec.template.spec")
        ),
        CRON_JOB: partial(record_copies, "spec.jobTemplate.spec.template.spec"),
    }
)
