"""Inventories in each form, and what is said about wrong ones."""

import re
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.hosts.fleet.inventory.files import inventory_text, load_inventory, parse_hosts
from orchestra.hosts.fleet.inventory.hosts import Inventory, InventoryHost

MASTER, AGENT = frozenset({"master"}), frozenset({"agent"})
OWN = """
name: home
user: pi
ssh-options: -J gate
master: {verbose: true}
agent: {max-pods: 20, labels: "site=home,disk=sd"}
hosts:
  - root@[fd00::1]:2222
  - host: pi2
    name: cellar
    address: 10.0.0.2
    roles: agent
    ssh-options: [-i, my key]
    agent: {max-pods: 5}
    labels: {disk: ssd, firmware: 1.10, fan: no}
"""
INI = """
printer ansible_user="{{ who }}"
[server] # the first
a:2222 ansible_ssh_host=10.0.0.1 ansible_ssh_private_key_file="my key"
[small]
w[1:2]
w2 ansible_user=own orchestra_labels=disk=ssd # a comment
a
[workers:children]
small
[small:vars]
ansible_user = child
[workers:vars]
ansible_user=parent
[all:vars]
ansible_ssh_common_args='-o ProxyCommand="ssh -W %h:%p gate"'
"""
YAML = """
all:
  hosts: {printer: {ansible_user: "{{ who }}"}}
  vars:
    ansible_ssh_common_args: -o ProxyCommand="ssh -W %h:%p gate"
    token: !vault |
      $ANSIBLE_VAULT;1.1;AES256
  children:
    server:
      hosts:
        a: {ansible_host: 10.0.0.1, ansible_port: 2222, ansible_private_key_file: my key}
    workers:
      vars: {ansible_user: parent}
      children:
        small:
small:
  vars: {ansible_user: child}
  hosts:
    w[1:2]:
    w2: {ansible_user: own, orchestra_labels: {disk: ssd}}
    a:
"""


def load(folder: Path, text: str) -> Inventory:
    (folder / "hosts").write_text(text)
    return load_inventory(folder / "hosts")


@pytest.mark.parametrize(
    ("word", "hosts"),
    [
        ("me@corp@pi1:22", [InventoryHost("pi1", "me@corp", 22)]),
        ("fe80::1%eth0", [InventoryHost("fe80::1%eth0")]),
        ("[::1]:22", [InventoryHost("::1", port=22)]),
        ("n[08:10:2]:23", [InventoryHost("n08", port=23), InventoryHost("n10", port=23)]),
        (
            "[a:b][9:10]",
            [InventoryHost("a9"), InventoryHost("a10"), InventoryHost("b9"), InventoryHost("b10")],
        ),
    ],
)
def test_words(word, hosts):
    assert parse_hosts([word]) == parse_hosts(map(str, hosts)) == tuple(hosts)


@pytest.mark.parametrize(
    "word",
    ["", "-v", "a b", "a;b", "@a", "a:", "a:0", "a:65536", "a[2:1]", "a[1:2:0]", "a[1:z]", "a[1:999999999]"],
)
def test_wrong_words(word):
    with pytest.raises(UsageError):
        parse_hosts([word])


def test_a_host_adds_to_what_the_fleet_has(tmp_path):
    inventory = load(tmp_path, OWN)
    first, second = inventory.hosts
    assert (inventory.name, str(first), str(second)) == ("home", "root@[fd00::1]:2222", "pi@pi2")
    assert first.agent == {"max-pods": 20, "labels": {"site": "home", "disk": "sd"}}
    assert second.agent == {
        "max-pods": 5,
        "labels": {"site": "home", "disk": "ssd", "firmware": "1.10", "fan": "no"},
    }
    assert (second.name, second.address, second.roles) == ("cellar", "10.0.0.2", AGENT)
    assert (second.ssh_options, second.master) == (("-i", "my key", "-J", "gate"), {"verbose": True})


@pytest.mark.parametrize("text", [INI, INI.replace("\n", "\r\n"), YAML], ids=["ini", "crlf", "yaml"])
def test_ansible(tmp_path, text):
    options = ("-o", "ProxyCommand=ssh -W %h:%p gate")
    assert load(tmp_path, text).hosts == (
        InventoryHost(
            "10.0.0.1", "child", 2222, roles=MASTER | AGENT, ssh_options=(*options, "-i", "my key")
        ),
        InventoryHost("w1", "child", roles=AGENT, ssh_options=options),
        InventoryHost("w2", "own", roles=AGENT, ssh_options=options, agent={"labels": {"disk": "ssd"}}),
    )


def test_variables_beside_an_inventory(tmp_path):
    (tmp_path / "group_vars/all").mkdir(parents=True)
    (tmp_path / "host_vars").mkdir()
    (tmp_path / "group_vars/all/main.yml").write_text("ansible_user: pi")
    (tmp_path / "group_vars/all/vault").write_text("$ANSIBLE_VAULT;1.1;AES256\n00")
    (tmp_path / "host_vars/c.lan.yml").write_text("ansible_user: file")
    assert list(map(str, load(tmp_path, "a\nme@b\nme@c.lan").hosts)) == ["pi@a", "me@b", "file@c.lan"]
    (tmp_path / "host_vars/a").write_text("\nansible_port: ssh")
    with pytest.raises(OrchestraError, match='host_vars/a:2: "ssh" is not a port'):
        load(tmp_path, "a")


def test_the_examples_of_the_docs(tmp_path):
    page = (Path(__file__).parents[4] / "docs/reference/inventory.md").read_text()
    assert [len(load(tmp_path, text).hosts) for text in re.findall(r"```\w+\n([^`]*)", page)] == [4, 6]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", ": no host is named"),
        ("#!/bin/sh", ": only Ansible reads this"),
        ("name: a\nhost: [a]", ':2: unknown key "host" in the inventory, did you mean "hosts"?'),
        ("hosts: a", ":1: hosts must be a list"),
        ("hosts:\n- a\n- pi@a", ":3: pi@a is named twice"),
        ("hosts:\n- name: a", ':2: this entry needs "host:"'),
        ("hosts:\n- host: a\n  roles: [agents]", ':3: unknown role "agents", did you mean "agent"?'),
        ("hosts:\n- host: a\n  name: A_1", ':3: "A_1" cannot be a name'),
        ("hosts: [a]\nlabels:\n  a: b\n  c: d e", ':4: the label "c=d e" is invalid'),
        ("hosts: [a]\nssh-options: [Port=2]", ':2: "Port=2" is not an option of ssh'),
        ("hosts: [a]\nagent: [x]", ":2: agent must be a mapping"),
        ("hosts: [a]\n---\nhosts: [b]", ":3: an inventory is one document"),
        ("all:\n  hosts: [a]", ":2: hosts must be a mapping"),
        ("[a:var]", ':1: unknown section ":var"'),
        ("[a:children]\nb", ':2: the group "b" has no section'),
        ("[a:children]\nb\n[b:children]\na", ":1: a group contains itself: a > b > a"),
        ("a\nb x='", ":2: a quote is not closed"),
        ("a b", ":1: a variable is written key=value"),
        ("a\n[all:vars]\nansible_user={{ x }}", ":3: only Ansible reads templates"),
    ],
)
def test_mistakes(tmp_path, text, message):
    with pytest.raises(OrchestraError, match=re.escape(f"{tmp_path}/hosts{message}")):
        load(tmp_path, text)


def test_a_missing_file(tmp_path):
    with pytest.raises(OrchestraError, match=r"cannot read .*: No such file"):
        load_inventory(tmp_path / "none")


@given(
    st.sampled_from([OWN, INI, YAML]),
    st.integers(0, 500),
    st.integers(0, 9),
    st.text("[]{}:=,'#@ \n\0-a1", max_size=3),
)
def test_a_damaged_inventory_is_refused_or_round_trips(tmp_path_factory, text, at, cut, put):
    folder, inventory = tmp_path_factory.mktemp("inventory"), None
    with suppress(OrchestraError):
        inventory = load(folder, text[:at] + put + text[at + cut :])
    assert inventory is None or load(folder, inventory_text(inventory)) == inventory


def test_hosts_without_a_role_are_named_with_their_groups(tmp_path):
    (tmp_path / "hosts").write_text("printer\n[master]\none\n[nodes]\ntwo\nthree\n")
    found = load_inventory(tmp_path / "hosts")
    assert found.left_out == {"ungrouped": ["printer"], "nodes": ["two", "three"]}


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        ("a Ansible_User=pi", '"Ansible_User" is ignored, did you mean "ansible_user"?'),
        ("a ANSIBLE_SSH_HOST=b", 'did you mean "ansible_ssh_host"?'),
        ("a ansible_usr=pi", 'did you mean "ansible_user"?'),
        ("a orchestra_role=agent", 'did you mean "orchestra_roles"?'),
        ("a orchestra_public-address=b", 'did you mean "orchestra_public_address"?'),
        ("a orchesta_site=b", 'did you mean "orchestra_site"?'),
        ("a orchestra_colour=red", "choose from name, address"),
        ("[Masters]", 'the group "Masters" gives no role, did you mean "masters"?'),
    ],
)
def test_a_name_that_is_nearly_right_is_reported_once(tmp_path: Path, line: str, warning: str) -> None:
    path = tmp_path / "hosts.ini"
    others = "ansible_become=true ansible_ssh_pass=x ansible_python_interpreter=/bin/p ansible_password=x"
    path.write_text(f"z {others}\n{line}\n{line}\n")
    (found,) = load_inventory(path).warnings
    assert found.startswith(f"{path}:2: ")
    assert warning in found
