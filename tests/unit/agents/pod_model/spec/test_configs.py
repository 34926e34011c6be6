"""The cache of ConfigMaps and Secrets."""

import pytest

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.spec.configs import ConfigCache, ConfigKey, NotKnownYet


def order(name: str, uid: str = "1", *, removed: bool = False, **data: str) -> wire.Order:
    made = wire.Order(removed=removed)
    made.object.config_map.metadata.name = name
    made.object.config_map.metadata.namespace = "default"
    made.object.config_map.metadata.uid = uid
    made.object.config_map.metadata.annotations["large"] = "x" * 1000
    made.object.config_map.data.update(data)
    return made


def picture(configs: ConfigCache, *orders: wire.Order) -> None:
    configs.start_list()
    for each in orders:
        assert configs.handle(each)
    configs.end_list()


def data(configs: ConfigCache, name: str) -> dict[str, str] | None:
    found = configs.lookup("default")("configmap", name)
    assert found is None or isinstance(found, core.ConfigMap)
    return None if found is None else dict(found.data)


def test_missing_object_is_unknown_before_the_initial_list() -> None:
    configs = ConfigCache()
    configs.start_list()
    configs.handle(order("there", colour="blue"))
    assert data(configs, "there") == {"colour": "blue"}
    with pytest.raises(NotKnownYet):
        data(configs, "missing")
    configs.end_list()
    assert data(configs, "missing") is None


def test_initial_list_removes_other_objects() -> None:
    configs, heard = ConfigCache(), list[ConfigKey | None]()
    configs.subscribe(heard.append)
    picture(configs, order("kept"), order("dropped"))
    heard.clear()
    picture(configs, order("kept"))
    assert heard == [("configmap", "default", "dropped")]
    assert data(configs, "dropped") is None


def test_late_removal_keeps_a_new_object_of_the_same_name() -> None:
    configs = ConfigCache()
    picture(configs, order("it", "1", colour="blue"))
    configs.handle(order("it", "2", colour="red"))
    configs.handle(order("it", "1", removed=True))
    assert data(configs, "it") == {"colour": "red"}
    configs.handle(order("it", "2", removed=True))
    assert data(configs, "it") is None


def test_unchanged_object_notifies_nobody() -> None:
    configs, heard = ConfigCache(), list[ConfigKey | None]()
    picture(configs, order("it", colour="blue"))
    end = configs.subscribe(heard.append)
    configs.handle(order("it", colour="blue"))
    assert heard == []
    configs.handle(order("it", colour="red"))
    assert heard == [("configmap", "default", "it")]
    end()
    end()
    configs.handle(order("it", colour="green"))
    assert len(heard) == 1


def test_dump_is_small_and_loads() -> None:
    configs, later = ConfigCache(), ConfigCache()
    secret = wire.Order()
    secret.object.secret.metadata.name, secret.object.secret.metadata.namespace = "key", "default"
    secret.object.secret.data["word"] = b"\xff\x00"
    picture(configs, order("it", colour="blue"), secret)
    dumped = configs.dump()
    assert len(dumped) < 200
    later.load(dumped)
    assert data(later, "it") == {"colour": "blue"}
    found = later.lookup("default")("secret", "key")
    assert found is not None
    assert found.data["word"] == b"\xff\x00"
    assert data(later, "missing") is None
    with pytest.raises(ValueError, match="cannot be read"):
        ConfigCache().load(b"\xff\xff")


def test_other_kinds_are_not_handled() -> None:
    pod = wire.Order()
    pod.object.pod.metadata.name = "p"
    assert not ConfigCache().handle(pod)
