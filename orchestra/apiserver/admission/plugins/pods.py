"""Admission plugins for pods: default tolerations, ServiceAccounts, PriorityClasses and RuntimeClasses.

They correspond to Kubernetes' DefaultTolerationSeconds, ServiceAccount, Priority and RuntimeClass. The rules
themselves are in `orchestra.objects.pods`.
"""

from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from orchestra.apiserver.admission.contract import CREATE, DELETE, UPDATE, Plugin, Request
from orchestra.apiserver.admission.lookups import LookupCache, LookupPlugin
from orchestra.apiserver.admission.plugins.stored_templates import is_exempt
from orchestra.objects.kinds import POD, PRIORITY_CLASS, RUNTIME_CLASS, SERVICE_ACCOUNT
from orchestra.objects.own_names import RESTORER
from orchestra.objects.pods import token_volume
from orchestra.objects.pods.admission import default_tolerations, priorities, runtime_classes
from orchestra.objects.pods.service_accounts import DEFAULT, account_of, wants_token
from orchestra.objects.pods.static_pods import mirrored_hash

if TYPE_CHECKING:
    from orchestra.pb import core, scheduling

_IS_DEFAULT = attrgetter("globalDefault")


async def _was_stored(lookups: LookupCache, request: "Request[core.Pod]", field: str) -> bool:
    """Whether a pod's value comes from a backup or an exempt workload.

    Any client can claim to restore. That is harmless here: the pod gets no token, or preempts no other.
    """
    return request.write_options.manager == RESTORER or await is_exempt(lookups, request, field)


class DefaultTolerations(Plugin["core.Pod"]):
    """Gives a pod the default tolerations for nodes that are not ready or unreachable."""

    kinds = (POD,)
    operations = (CREATE, UPDATE)

    async def mutate(self, request: "Request[core.Pod]") -> None:
        default_tolerations.add_defaults(request.obj, request.old)

    async def mutate_again(self, request: "Request[core.Pod]") -> None:
        # By now the toleration may come from `mutate` instead of the manifest, so this sets no annotation.
        default_tolerations.add_missing(request.obj, request.old)


class PodServiceAccount(LookupPlugin["core.Pod"]):
    """Sets a new pod's ServiceAccount, mounts its token, and copies its imagePullSecrets.

    `suffix` returns the random suffix for the name of the token volume.
    """

    kinds = (POD,)

    def __init__(self, lookups: LookupCache, suffix: Callable[[], str]) -> None:
        super().__init__(lookups)
        self._suffix = suffix

    async def mutate(self, request: "Request[core.Pod]") -> None:
        # A mirror pod gets no ServiceAccount.
        if mirrored_hash(request.obj):
            return
        spec = request.obj.spec
        name = account_of(request.obj)
        namespace = request.namespace
        spec.serviceAccountName = spec.serviceAccount = name
        account = await self._lookups.get(request, SERVICE_ACCOUNT, name, namespace)
        # A new namespace's first pod may arrive before its ServiceAccount "default" has been created.
        is_missing = account is None and name != DEFAULT
        if is_missing and not await _was_stored(self._lookups, request, "serviceAccountName"):
            raise request.forbidden(
                f'error looking up service account {namespace}/{name}: serviceaccount "{name}" not found'
            )
        if wants_token(spec, account):
            mount_token = partial(token_volume.mount, spec, token_volume.PREFIX + self._suffix())
            await request.run_pure_step(mount_token)
        if account is not None and account.imagePullSecrets and not spec.imagePullSecrets:
            spec.imagePullSecrets.extend(each for each in account.imagePullSecrets if each.name)


class PodPriority(LookupPlugin["core.Pod"]):
    """Gives a new pod the priority and the preemption policy of its class. An update keeps both."""

    kinds = (POD,)
    operations = (CREATE, UPDATE)

    async def mutate(self, request: "Request[core.Pod]") -> None:
        spec = request.obj.spec
        if request.old is not None:
            priorities.keep_on_update(spec, request.old.spec)
            return
        if name := spec.priorityClassName:
            found = priorities.SYSTEM_CLASSES.get(name) or await self._lookups.get(
                request, PRIORITY_CLASS, name
            )
        else:
            global_defaults = await self._lookups.get_all(request, PRIORITY_CLASS, only=_IS_DEFAULT)
            found = priorities.default_of(global_defaults)
        keeps_policy = (
            found is None
            and spec.preemptionPolicy == "Never"
            and await _was_stored(self._lookups, request, "preemptionPolicy")
        )
        priorities.admit(request.obj, found, keeps_policy=keeps_policy)


class PriorityClassRules(LookupPlugin["scheduling.PriorityClass"]):
    """Refuses a second PriorityClass with globalDefault, and the deletion of a system PriorityClass."""

    kinds = (PRIORITY_CLASS,)
    operations = (CREATE, UPDATE, DELETE)

    async def admit(self, request: "Request[scheduling.PriorityClass]") -> None:
        if request.operation is DELETE:
            if request.name in priorities.SYSTEM_CLASSES:
                raise request.forbidden("this is a system priority class and cannot be deleted")
        elif request.obj.globalDefault:
            global_defaults = await self._lookups.get_all(request, PRIORITY_CLASS, only=_IS_DEFAULT)
            other = priorities.default_of(global_defaults)
            if other is not None and other.metadata.name != request.name:
                why = f"PriorityClass {other.metadata.name} is already marked as default"
                raise request.forbidden(f"{why}. Only one default can exist")


class PodRuntimeClass(LookupPlugin["core.Pod"]):
    """Gives a new pod the overhead, the node selector and the tolerations of its RuntimeClass."""

    kinds = (POD,)

    async def mutate(self, request: "Request[core.Pod]") -> None:
        pod = request.obj
        if runtime_classes.needs_admission(pod):
            name = pod.spec.runtimeClassName
            found = await self._lookups.get(request, RUNTIME_CLASS, name) if name else None
            runtime_classes.admit(pod, found)
            if found is not None:
                warning = runtime_classes.handler_warning(found.handler)
                if warning:
                    request.warn_if_stored(f"spec.runtimeClassName: {warning}")
