"""Short ways to write the objects of dynamic resource allocation."""

from orchestra.pb import core, resource

DRIVER = "gpu.example.com"


def device(name: str, fields: dict | None = None, **attributes) -> resource.Device:
    kinds = {bool: "bool", int: "int", str: "string"}
    values = {key: {kinds[type(value)]: value} for key, value in attributes.items()}
    return resource.Device(name=name, attributes=values, **(fields or {}))


def slice_of(pool: str, *devices, name: str = "", generation: int = 1, count: int = 1, **fields):
    """Without `fields` that select nodes, the devices are local to the node with the pool's name."""
    if not {"allNodes", "nodeSelector", "perDeviceNodeSelection", "nodeName"} & set(fields):
        fields["nodeName"] = pool
    spec = resource.ResourceSliceSpec(
        driver=DRIVER,
        pool={"name": pool, "generation": generation, "resourceSliceCount": count},
        devices=[device(each) if isinstance(each, str) else each for each in devices],
        **fields,
    )
    return resource.ResourceSlice(metadata={"name": name or pool}, spec=spec)


def selectors(*expressions: str) -> list[dict]:
    return [{"cel": {"expression": each}} for each in expressions]


def device_class(*expressions: str, name: str = "gpu", **fields) -> resource.DeviceClass:
    return resource.DeviceClass(
        metadata={"name": name}, spec={"selectors": selectors(*expressions), **fields}
    )


def option(count: int | None = 1, *expressions: str, **fields) -> dict:
    """A count of None asks for all devices."""
    mode = {"allocationMode": "All"} if count is None else {"allocationMode": "ExactCount", "count": count}
    return {"deviceClassName": "gpu", "selectors": selectors(*expressions), **mode, **fields}


def claim_spec(*requests: dict | list[dict], **fields) -> resource.ResourceClaimSpec:
    """The requests are named r0, r1 and so on. A list has alternatives, which are named s0, s1 and so on."""
    spec = resource.ResourceClaimSpec(devices=fields)
    for index, request in enumerate(requests or [option()]):
        if isinstance(request, dict):
            spec.devices.requests.add(name=f"r{index}", exactly=request)
        else:
            alternatives = [{"name": f"s{number}", **each} for number, each in enumerate(request)]
            spec.devices.requests.add(name=f"r{index}", firstAvailable=alternatives)
    return spec


def claim(name: str, *requests, **fields) -> resource.ResourceClaim:
    metadata = {"name": name, "namespace": "default"}
    return resource.ResourceClaim(metadata=metadata, spec=claim_spec(*requests, **fields))


def template(*requests, **fields) -> resource.ResourceClaimTemplate:
    metadata = {"name": "template", "namespace": "default"}
    return resource.ResourceClaimTemplate(metadata=metadata, spec={"spec": claim_spec(*requests, **fields)})


def pod_using(name: str, *claims: str, **spec) -> core.Pod:
    """Without `claims`, the pod gets a claim from the template."""
    entries = [{"name": each, "resourceClaimName": each} for each in claims]
    return core.Pod(
        metadata={"name": name, "namespace": "default"},
        spec={
            "containers": [{"name": "c", "command": ["sleep", "1"]}],
            "resourceClaims": entries or [{"name": "gpu", "resourceClaimTemplateName": "template"}],
            **spec,
        },
    )


def taint_rule(effect: str, **selector: str) -> resource.DeviceTaintRule:
    spec = {"deviceSelector": selector, "taint": {"key": "broken", "effect": effect}}
    return resource.DeviceTaintRule(metadata={"name": "rule"}, spec=spec)


def allocated(of: resource.ResourceClaim | resource.AllocationResult) -> list[str]:
    """The devices of a claim or an allocation, as POOL/DEVICE."""
    allocation = of.status.allocation if isinstance(of, resource.ResourceClaim) else of
    return [f"{each.pool}/{each.device}" for each in allocation.devices.results]
