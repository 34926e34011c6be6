"""Users who define and delete kinds and write their objects at any master, and what must hold meanwhile."""

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import (
    AlreadyExists,
    Conflict,
    DeadlineExceeded,
    Forbidden,
    NotFound,
    Unavailable,
)
from orchestra.objects.definition_status import ESTABLISHED, is_condition_true
from orchestra.objects.kinds import CONFIG_MAP, Kind
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION as CRD
from orchestra.pb import core, meta
from tests.simulation.cluster.state import CUSTOM, GROUP, State, Violation, is_deleting, title
from tests.simulation.cluster.users import User
from tests.unit.objects.custom.samples import crd, custom

if TYPE_CHECKING:
    from tests.simulation.cluster.world import World

HOLD = "example.com/hold"
# No user deletes a ConfigMap with such a name: only the garbage collector does.
PART = "part-"
_EXPECTED = (AlreadyExists, Conflict, DeadlineExceeded, Forbidden, NotFound, Unavailable)


def check(state: State, kind: Kind, old: Any, new: Any) -> None:
    """Checks one committed change. Raises: Violation."""
    if kind is CRD:
        its = CUSTOM[(new or old).spec.names.plural]
        if new is None and state.of(its):
            raise Violation(f"{title(old)} is gone, and {title(state.of(its)[0])} is still there")
        names = [
            each.status.acceptedNames.kind for each in state.of(CRD) if is_condition_true(each, ESTABLISHED)
        ]
        if len(set(names)) < len(names):
            raise Violation(f"two definitions are established with one kind: {names}")
    elif not kind.is_built_in and old is None:
        definition = state.get(CRD, "", kind.resource)
        if definition is None or is_deleting(definition) or not is_condition_true(definition, ESTABLISHED):
            raise Violation(f"{title(new)} was created without a definition that is in force")
    elif kind is CONFIG_MAP and new is None and old.metadata.name.startswith(PART):
        owners = [state.by_uid(each.uid) for each in old.metadata.ownerReferences]
        if not owners or any(each is not None and not is_deleting(each) for each in owners):
            raise Violation(f"{title(old)} was collected while its owner lives")


def unserved(world: "World") -> list[str]:
    """The masters whose kinds are not those of the established definitions, and unfinished deletions."""
    wanted = sorted(
        each.metadata.name for each in world.state.of(CRD) if is_condition_true(each, ESTABLISHED)
    )
    missing = [f"{title(each)} is still being deleted" for each in world.state.of(CRD) if is_deleting(each)]
    for master in world.masters.nodes.values():
        stored = master.objects.kinds.stored() if master.objects else ()
        if (served := sorted(kind.resource for kind in stored if not kind.is_built_in)) != wanted:
            missing.append(f"{master.name} serves {served}, not {wanted}")
    return missing


async def _caught_up(objects: ObjectStore, kind: Kind) -> Any:
    """Finds the definition of a kind as an API server does."""
    if kind not in objects.kinds:
        await objects.crd_cache.catch_up()
    return objects.kinds.definition(kind)


async def _release(user: User, kind: Kind, name: str) -> None:
    def change(live: Any) -> bool:
        if is_held := HOLD in live.metadata.finalizers:
            live.metadata.finalizers.remove(HOLD)
        return is_held

    async def ask(objects: ObjectStore) -> None:
        await _caught_up(objects, kind)
        await objects.mutate(kind, "default", name, change)

    await user.anywhere(ask, write=True)


async def release_all(world: "World") -> None:
    """Takes the users' finalizer off all custom objects."""
    while held := [
        (kind, obj)
        for kind in CUSTOM.values()
        for obj in world.state.of(kind)
        if HOLD in obj.metadata.finalizers
    ]:
        with suppress(*_EXPECTED):
            await _release(world.user, held[0][0], held[0][1].metadata.name)


class KindsWorkload:
    """One user's random acts on custom kinds. A refusal is part of the game, and a Violation is not."""

    def __init__(self, world: "World", name: str = "kinds") -> None:
        self._world = world
        self._rng = world.chance(name)
        self._user = User(world, world.chance(f"{name}/user"))

    async def run(self, ends: float, pace: float = 0.3) -> None:
        """Acts until a moment, about every `pace` seconds."""
        acts = {self.define: 3, self.drop: 1, self.create: 6, self.delete: 2, self.release: 2}
        while self._world.now() < ends:
            (act,) = self._rng.choices(list(acts), list(acts.values()))
            with suppress(*_EXPECTED):
                await act(self._rng.choice(list(CUSTOM.values())))
            await self._world.sleep(self._rng.expovariate(1.0) * pace)

    async def define(self, kind: Kind) -> None:
        """Creates a definition, and once it is established, expects any master to serve its kind."""
        with suppress(AlreadyExists):
            await self._user.create(crd(kind=kind.kind, plural=kind.plural, group=GROUP))
        for _ in range(5):
            seen = await self._user.anywhere(lambda objects: objects.get(CRD, "", kind.resource))
            if is_condition_true(seen, ESTABLISHED):
                is_served = await self._user.anywhere(lambda objects: _caught_up(objects, kind))
                if not is_served and self._world.state.by_uid(seen.metadata.uid) is not None:
                    raise Violation(f"{title(seen)} is established, and a master does not serve it")
                return

    async def drop(self, kind: Kind) -> None:
        await self._user.delete(CRD, "", kind.resource)

    async def create(self, kind: Kind) -> None:
        """Creates an object, perhaps with a finalizer, and a ConfigMap that it owns."""
        name, is_held = f"o{self._rng.randrange(4)}", self._rng.random() < 0.3

        async def ask(objects: ObjectStore) -> Any:
            if (definition := await _caught_up(objects, kind)) is None:
                raise NotFound(f"{kind.resource} are not served")
            obj = custom(definition.storage, name)
            obj.metadata.finalizers.extend([HOLD] * is_held)
            owner = await objects.create(obj)
            part = core.ConfigMap(metadata=meta.ObjectMeta(generateName=PART, namespace="default"))
            part.metadata.ownerReferences.add(
                apiVersion=owner.apiVersion, kind=kind.kind, name=name, uid=owner.metadata.uid
            )
            return part

        part = await self._user.anywhere(ask, write=True)
        await self._user.create(part)

    async def delete(self, kind: Kind) -> None:
        policy = self._rng.choice(("Background", "Foreground", "Orphan"))
        await self._user.delete(
            kind, "default", f"o{self._rng.randrange(4)}", meta.DeleteOptions(propagationPolicy=policy)
        )

    async def release(self, kind: Kind) -> None:
        await _release(self._user, kind, f"o{self._rng.randrange(4)}")
