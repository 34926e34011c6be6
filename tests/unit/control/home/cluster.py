"""A whole control plane with a node at home, which a public VM can join."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import yaml

from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL
from orchestra.objects.exposure.policy import NEW_POLICY
from orchestra.objects.kinds import NODE, POD, SERVICE_CIDR, kind_of
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.pb import meta
from tests.conformance.place import message
from tests.unit.features.ingress.control.leader import Agent, Leader, leading
from tests.waiting import until

SECRET = "envFrom: [{secretRef: {name: %s}}]"
_KINDS = {
    "Deployment": "apps/v1, spec: {replicas: 2, selector: {matchLabels: {app: NAME}}, template: TEMPLATE}",
    "StatefulSet": "apps/v1, spec: {selector: {matchLabels: {app: NAME}}, template: TEMPLATE}",
    "DaemonSet": "apps/v1, spec: {selector: {matchLabels: {app: NAME}}, template: TEMPLATE}",
    "Job": "batch/v1, spec: {template: TEMPLATE}",
    "CronJob": "batch/v1, spec: {schedule: '* * * * *', jobTemplate: {spec: {template: TEMPLATE}}}",
    "Pod": "v1, spec: SPEC",
}


def workload(name, kind="Deployment", container="", spec="", namespace="default"):
    """`container` and `spec` are further fields, in YAML."""
    restarts = "Never" if "Job" in kind else "Always"
    pod = f"restartPolicy: {restarts}, terminationGracePeriodSeconds: 0, "
    pod += f"containers: [{{name: c, image: x, {container}}}], {spec}"
    rest = _KINDS[kind].replace("TEMPLATE", "{metadata: {labels: {app: NAME}}, spec: SPEC}")
    metadata = f"{{name: NAME, namespace: {namespace}, labels: {{app: NAME}}}}"
    text = f"{{kind: {kind}, metadata: {metadata}, apiVersion: {rest}}}"
    return message(yaml.safe_load(text.replace("NAME", name).replace("SPEC", f"{{{pod}}}")))


def service_of(name, namespace="default", **spec):
    spec = {"selector": {"app": name}, "ports": [{"port": 80}], **spec}
    metadata = {"name": name, "namespace": namespace}
    return message({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})


class Sites:
    def __init__(self, leader: Leader) -> None:
        self.leader = leader
        self.objects = leader.objects
        self.create = leader.create

    async def join(self, name, public_address="own", site="", **labels) -> Agent:
        agent = Agent(name, f"10.0.0.{len(self.leader.agents) + 1}")
        agent.register.labels.update(
            {PUBLIC_ADDRESS_LABEL: public_address, SITE_LABEL: site or name, **labels}
        )
        agent.register.labels["kubernetes.io/os"] = "linux"
        self.leader.agents.append(agent)
        agent.connect(self.leader.hub)
        await until(lambda: agent.is_synced)
        await asyncio.sleep(1)
        return agent

    async def edit_node(self, name, edit):
        await self.objects.mutate(NODE, "", name, lambda node: edit(node) or True)
        await asyncio.sleep(1)

    async def cordon(self, name):
        await self.edit_node(name, lambda node: setattr(node.spec, "unschedulable", True))

    async def delete(self, obj):
        options = meta.DeleteOptions(propagationPolicy="Background")
        await self.objects.delete(kind_of(obj), obj.metadata.namespace, obj.metadata.name, options)
        await asyncio.sleep(1)
        # No agent confirms the end of a pod.
        for pod in (await self.objects.list(POD)).items:
            if pod.metadata.HasField("deletionTimestamp"):
                at_once = meta.DeleteOptions(gracePeriodSeconds=0)
                await self.objects.delete(POD, pod.metadata.namespace, pod.metadata.name, at_once)

    async def pods(self, app):
        return [pod for pod in (await self.objects.list(POD)).items if pod.metadata.labels.get("app") == app]

    async def places(self, app, seconds=15):
        """The nodes of an application's pods after a while, or for a pending pod why it stays at home."""
        await asyncio.sleep(seconds)
        pods = await self.pods(app)
        assert pods
        return {
            pod.spec.nodeName or unscheduled_message(pod).partition("because ")[2].partition(" (")[0]
            for pod in pods
        }


@contextlib.asynccontextmanager
async def sites() -> AsyncIterator[Sites]:
    """A cluster without nodes."""
    async with leading() as leader:

        def add_policy(ranges):
            ranges.metadata.annotations.update(NEW_POLICY)
            return True

        await leader.objects.mutate(SERVICE_CIDR, "", "kubernetes", add_policy)
        yield Sites(leader)
