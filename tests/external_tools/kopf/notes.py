"""An operator as kopf's users write them. It keeps a ConfigMap for each Note."""

import kopf
import pykube


def cards(namespace):
    api = pykube.HTTPClient(pykube.KubeConfig.from_service_account())
    return pykube.ConfigMap.objects(api, namespace)


@kopf.on.create("notes")
def create(spec, name, namespace, **_):
    card = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"text": spec["text"]}}
    kopf.adopt(card, strict=True)
    pykube.ConfigMap(cards(namespace).api, card).create()
    return {"card": name}


@kopf.on.update("notes", field="spec.text")
def update(new, name, namespace, **_):
    cards(namespace).get(name=name).patch({"data": {"text": new}})


@kopf.on.delete("notes")
def delete(body, **_):
    kopf.info(body, reason="Farewell", message="the note is gone")
