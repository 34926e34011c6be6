"""Admission of pods: what they get from their ServiceAccount, their PriorityClass and their RuntimeClass."""

from operator import attrgetter

from orchestra.objects.kinds import POD, PRIORITY_CLASS, RUNTIME_CLASS, SERVICE_ACCOUNT
from orchestra.objects.pods import priorities, runtime_classes
from orchestra.objects.pods.service_accounts import account_of, inherits_pull_secrets
from orchestra.store.objects.admission.contract import CREATE, UPDATE, Request
from orchestra.store.objects.admission.facts import InformedPlugin

_IS_DEFAULT = attrgetter("globalDefault")


class PodAccount(InformedPlugin):
    """Gives a new pod the pull secrets of its ServiceAccount."""

    kinds = (POD,)

    async def mutate(self, request: Request) -> None:
        pod = request.obj
        if inherits_pull_secrets(pod):
            account = await self._facts.one(request, SERVICE_ACCOUNT, account_of(pod), request.namespace)
            if account is not None:
                pod.spec.imagePullSecrets.extend(each for each in account.imagePullSecrets if each.name)


class PodPriority(InformedPlugin):
    """Gives a new pod the priority and the preemption policy of its class, or of the default class."""

    kinds = (POD,)

    async def mutate(self, request: Request) -> None:
        if name := request.obj.spec.priorityClassName:
            found = priorities.SYSTEM.get(name) or await self._facts.one(request, PRIORITY_CLASS, name)
        else:
            found = priorities.default_of(await self._facts.all(request, PRIORITY_CLASS, only=_IS_DEFAULT))
        priorities.admit(request.obj, found)


class OneDefaultPriorityClass(InformedPlugin):
    """Refuses a second PriorityClass with globalDefault."""

    kinds = (PRIORITY_CLASS,)
    operations = (CREATE, UPDATE)

    async def admit(self, request: Request) -> None:
        if request.obj.globalDefault:
            other = priorities.default_of(await self._facts.all(request, PRIORITY_CLASS, only=_IS_DEFAULT))
            if other is not None and other.metadata.name != request.name:
                why = f"PriorityClass {other.metadata.name} is already marked as default"
                raise request.forbidden(f"{why}. Only one default can exist")


class PodRuntimeClass(InformedPlugin):
    """Gives a new pod the overhead, the node selector and the tolerations of its RuntimeClass."""

    kinds = (POD,)

    async def mutate(self, request: Request) -> None:
        pod = request.obj
        if runtime_classes.needs_admission(pod):
            name = pod.spec.runtimeClassName
            runtime_classes.admit(pod, await self._facts.one(request, RUNTIME_CLASS, name) if name else None)
