"""Fuzz targets for the decoders above HTTP/2. Each takes any bytes, and lets only the documented error pass.

TARGETS has valid inputs for each, which a fuzzer changes.
"""

import base64
import re
import ssl
import tempfile
import warnings
import zlib
from contextlib import suppress
from pathlib import Path
from urllib.parse import parse_qsl, unquote

from google.protobuf.message import DecodeError

from orchestra.aio.rpc.arrival import Arrival
from orchestra.apiserver.verbs.patching import parse_patch, patched
from orchestra.base.errors import ApiError, BadRequest, Unauthorized, UsageError
from orchestra.cli.daemons import network_flags
from orchestra.cli.flags import parse
from orchestra.features.dashboard.api.sign_in.state import decrypt_state
from orchestra.features.etcd_api.errors import EtcdError
from orchestra.features.etcd_api.requests import NEVER_COMPACTED, decode_request, txn_of
from orchestra.features.etcd_api.rules import KEYS_RESOURCE, RULES
from orchestra.features.mesh.control import placement
from orchestra.features.mesh.control.members import endpoints_of
from orchestra.features.mesh.model.invitations import parse_invitation, parse_request
from orchestra.features.sign_in.model import tickets
from orchestra.linux import arp_ndp
from orchestra.objects.certificate_requests import (
    check_pod_chain,
    client_refusal,
    parse_certificate_request,
    pod_request_problem,
)
from orchestra.objects.codec import to_manifest
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.kinds import DEPLOYMENT, KINDS
from orchestra.objects.manifests import load_documents
from orchestra.objects.network import sites
from orchestra.objects.network.ranges import ranges_of
from orchestra.objects.network.session_keys import SessionKeys
from orchestra.objects.network.sign_in import SIGN_IN, SIGN_IN_TTL, CannotProtect, read_sign_in
from orchestra.objects.selectors import parse_label_selector
from orchestra.objects.syntax.yaml_writer import yaml_text
from orchestra.pb import etcd_rpc_pb2 as etcd
from orchestra.pb import raft_v1_pb2 as raft
from orchestra.pb.agent_v1_pb2 import Uplink
from orchestra.security.auth.tokens import JoinString, is_join_string, new_token, parse_join_string, token_id
from orchestra.security.pki.certificates import (
    issue_certificate,
    issue_requested,
    pinned_authority,
    subject_of,
)
from orchestra.security.pki.keys import derived_key, load_public_key, public_key_of, unwrap
from orchestra.security.pki.service_account_tokens import Claims, sign, verify
from orchestra.store.mvcc.checks import check_txn
from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.errors import CommandRefused
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Put, Range, Txn
from orchestra.store.mvcc.snapshot import snapshot
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import StorageError
from orchestra.store.raft.model import Entry, EntryKind, HardState, SnapshotMetadata
from orchestra.store.replication.backups.backup import backup_parts, check_backup
from orchestra.store.replication.network import encoding
from orchestra.store.replication.storage.bootstrap import single_member
from orchestra.store.replication.storage.datadir import identity_of
from orchestra.store.replication.storage.journal import Journal
from orchestra_agent.features.load_balancers import advertisements
from orchestra_agent.features.load_balancers.election import Advertisement, Election
from orchestra_agent.network.fallback.addresses import LoopbackAddresses, decode_assignments
from tests.signing_requests import authority, signing_request, stub_request
from tests.unit.fuzz import (
    backup_settings,
    cel_expressions,
    compose_files,
    dns_messages,
    dns_settings,
    docker_socket,
    exposure,
    go_templates,
    host_folders,
    image_formats,
    iptables_listings,
    mesh_messages,
    mirrors,
    nginx_snippets,
    notifications,
    rest_requests,
    restic_messages,
    sign_in,
    vpn_settings,
)
from tests.unit.store import samples

KEY = derived_key("the same in every run", "")
PUBLIC_KEY = public_key_of(KEY)
CLAIMS = Claims("k", "default", "robot", "uid", ("api",), 1, 2, "pod", "uid", "node", id="1")
TOKEN = sign(CLAIMS, KEY)
MEMBER = single_member("m1", ("a:1",), bytes)
SNAPSHOT_METADATA = SnapshotMetadata(0, 0, MEMBER.configuration)
IDENTITY = identity_of(MEMBER, SNAPSHOT_METADATA)
ENTRIES = [Entry(1, index, EntryKind(0), b"entry %d" % index) for index in (1, 2, 3)]
RESERVED = (b"/orchestra/trust", b"/registry/secrets/a/b")


def join_strings(data):
    text = data.decode(errors="surrogateescape")
    with suppress(UsageError):
        join = parse_join_string(text)
        assert is_join_string(text)
        assert join.text() in text
        assert token_id(join.token)
        pinned_authority(join.pin)


def uplinks(data):
    """As a Node's annotation, and as the uplink and the connection of an agent."""
    text = data.decode(errors="replace")
    interface, endpoint, source, destination, *_ = (*text.split(), "", "", "", "")
    link = Uplink(interface=interface, public_address=endpoint, router_mac=data[:6])
    seen = placement.observe(link, Arrival(source, destination, "m1"), {"192.0.2.1"}, None)
    index = placement.SiteIndex()
    for name, location in (("stored", placement.Location.decode(text)), ("seen", seen)):
        assert placement.Location.decode(location.encode()) == location
        assert all(sites.parse_endpoint(each) == each for each in endpoints_of(location))
        index.put(name, index.choose(name, location, Arrival(), "", ""), location)


def invitations(data):
    """As the text that a user pastes, and as the message inside it."""
    packed = base64.urlsafe_b64encode(zlib.compress(data)).decode()
    for text in (data.decode(errors="replace"), packed):
        with suppress(UsageError):
            parse_request(f"orchestra-request.{text}")
        with suppress(UsageError):
            parse_invitation(f"orchestra-invitation.{text}")


def tokens(data):
    """As a whole token, and as a token's header, which is read before the signature is checked."""
    header = base64.urlsafe_b64encode(data).decode().rstrip("=")
    for text in (data.decode(errors="replace"), f"{header}.{TOKEN.partition('.')[2]}"):
        with suppress(Unauthorized):
            assert verify(text, {"k": KEY}) == CLAIMS


def certificates(data):
    # cryptography warns of what it still accepts, such as a negative serial number.
    with warnings.catch_warnings(action="ignore"):
        for read in (subject_of, load_public_key, public_key_of, lambda wrapped: unwrap(wrapped, KEY)):
            with suppress(BadRequest):
                read(data)


def signing_requests(data):
    """What the masters accept, they can sign, and never as a server."""
    pem = b"-----BEGIN CERTIFICATE REQUEST-----\n%s-----END CERTIFICATE REQUEST-----\n"
    with warnings.catch_warnings(action="ignore"):
        try:
            found = parse_certificate_request(pem % base64.encodebytes(data))
        except ValueError:
            return
    if not client_refusal(found, ["client auth"]):
        made = issue_requested(found.names[0], found.groups, found.key, KEY, (0, 1), False, found.uids)
        assert not subject_of(ssl.PEM_cert_to_DER_cert(made.decode())).is_server


def pod_certificates(data):
    """The data is a node's request, or a signer's certificate."""
    with warnings.catch_warnings(action="ignore"):
        pod_request_problem(data)
        with suppress(ValueError):
            check_pod_chain(ssl.DER_cert_to_PEM_cert(data), stub_request())


def manifests(data):
    for obj in (each.obj for each in load_documents(data, "fuzz.yaml").objects):
        set_defaults(obj)
        validate_create(obj)


def patches(data):
    for type_ in ("merge", "json", "strategic"):
        with suppress(ApiError):
            new = patched(DEPLOYMENT, samples.deployment("web"), type_, parse_patch(data))
            set_defaults(new)
            validate_create(new)


def selectors(data):
    text, pod = data.decode(errors="replace"), samples.pod("p", a="1", b="x")
    with suppress(BadRequest):
        labels = parse_label_selector(text)
        assert parse_label_selector(str(labels)).matches(pod.metadata.labels) == labels.matches(
            pod.metadata.labels
        )
    with suppress(BadRequest):
        parse_field_selector(text, type(pod)).matches(pod)


def browser_sign_in(data):
    """As an annotation, as a user's and a group's name, and as each parameter that a browser brings."""
    text = data.decode(errors="replace")
    with suppress(CannotProtect):
        settings = read_sign_in(dict(zip((SIGN_IN, SIGN_IN_TTL), text.split(";"), strict=False)))
        assert settings.admits_any_user == (text.partition(";")[0].strip() == "any")
    request = tickets.SignInRequest("a.org", "challenge", "/")
    with suppress(BadRequest):
        identity = tickets.ticket_url(b"key", request, text, [text], 1).partition("=")[2].partition(".")[0]
        _, user, groups = base64.urlsafe_b64decode(identity + "==").decode().split("|")
        assert (unquote(user), unquote(groups.strip(","))) == (text, text)
        assert not {",", "<"}.intersection(user + groups.strip(","))
    with suppress(BadRequest):
        tickets.parse_request(b"key", dict(parse_qsl(text)))
        raise AssertionError("a request without a signature was accepted")
    # A proxy signs whichever target a client has asked for.
    query = {
        "authority": "a.org",
        "challenge": "c",
        "target": base64.urlsafe_b64encode(data).decode().rstrip("="),
    }
    query["signature"] = tickets._signature(b"key", tickets.REQUEST, *query.values())
    url = tickets.ticket_url(b"key", tickets.parse_request(b"key", query), "ada", [], 1)
    assert re.fullmatch(r"https://a\.org/[!$-~]*", url)
    assert tickets.TICKET_PARAMETER in dict(parse_qsl(url.partition("?")[2]))
    with suppress(BadRequest):
        decrypt_state(SessionKeys("", "", b"", bytes(32)), text, text, 1)
        raise AssertionError("a state that no master has made was accepted")


def address_ranges(data):
    words = data.decode(errors="replace").split(" ")
    with suppress(UsageError):
        flags = [f"--{flag.name}={word}" for flag, word in zip(network_flags.FLAGS, words, strict=False)]
        asked = network_flags.requested_ranges(parse(network_flags.FLAGS, flags).options)
        assert ranges_of(asked.service_cidr()) == asked


def _apply(machine, txn):
    check_txn(txn)
    return machine.apply(machine.applied_index + 1, encode(txn))


def _machine():
    machine = KvStateMachine()
    _apply(machine, Txn((), [*(Put(key, b"reserved") for key in RESERVED), Put(b"app/a", b"1")]))
    return machine


def etcd_requests(data):
    """A caller with rights only to plain keys neither reads nor changes the cluster's own."""
    rights = {path: rule(data) for path, rule in RULES.items() if not path.endswith("Observe")}
    machine = _machine()
    with suppress(EtcdError, CommandRefused):
        result = _apply(machine, txn_of(decode_request(etcd.TxnRequest, data), NEVER_COMPACTED))
        if all(asked.resource == KEYS_RESOURCE for asked in rights["/etcdserverpb.KV/Txn"]):
            assert not any(f"key={key!r}" in repr(result) for key in RESERVED)
            assert [kv.version for key in RESERVED for kv in machine.range(Range(key)).kvs] == [1, 1]


def peer_messages(data):
    with suppress(DecodeError, BadRequest):
        messages = encoding.decode(raft.PeerMessages.FromString(data), 1, 2)
        assert encoding.decode(raft.PeerMessages.FromString(encoding.encode(messages)), 1, 2) == messages


def _folder():
    return tempfile.TemporaryDirectory(dir="/dev/shm")


def _wal():
    with _folder() as folder:
        journal = Journal(SystemDisk(), Path(folder), IDENTITY, segment_bytes=2048)
        journal.create(SNAPSHOT_METADATA)
        for entry in ENTRIES:
            journal.append(HardState(1, 1, 0), [entry])
        journal.close()
        (file,) = Path(folder).iterdir()
        return file.name, file.read_bytes()[:1024]


WAL_NAME, WAL = _wal()


def loopback_files(data: bytes) -> None:
    with suppress(ValueError):
        LoopbackAddresses(*decode_assignments(data)).dump()


def link_frames(data: bytes) -> None:
    if advertisement := advertisements.decode_advertisement(data):
        Election(1).handle_advertisement(advertisement)
        assert all(len(prefix) in (3, 15) for prefix in advertisement.blocks)
    for ether_type, size in ((arp_ndp.ARP, 28), (arp_ndp.IPV6, 72)):
        if question := arp_ndp.decode_query(ether_type, data, bytes(6)):
            assert len(arp_ndp.reply_frame(question, bytes(6)).payload) == size


def wal_files(data):
    """A damaged log gives the start of what was written, or an error."""
    with _folder() as folder, suppress(StorageError):
        Path(folder, WAL_NAME).write_bytes(data)
        journal = Journal(SystemDisk(), Path(folder), IDENTITY, segment_bytes=2048)
        entries = journal.open(SNAPSHOT_METADATA)
        journal.close()
        assert entries == ENTRIES[: len(entries)]


def _backup(chunks):
    return b"".join(backup_parts(IDENTITY, SnapshotMetadata(1, 1, MEMBER.configuration), chunks))


def snapshot_files(data):
    """As a whole file, and as chunks with right checksums, the way a leader sends them."""
    with _folder() as folder:
        for content in (data, _backup(data.split(b"|"))):
            Path(folder, "backup").write_bytes(content)
            with suppress(StorageError):
                check_backup(Path(folder, "backup"))


def _filled(message, depth=4):
    """The message with each of its fields set."""
    for field in message.DESCRIPTOR.fields:
        own = getattr(message, field.name)
        if field.message_type is None and not field.is_repeated:
            setattr(message, field.name, {bytes: b"x", str: "x", bool: True}.get(type(own), 1))
        elif field.message_type is not None and depth:
            _filled(own.add() if field.is_repeated else own, depth - 1)
    return message


def _peer_message(field):
    messages = raft.PeerMessages()
    _filled(getattr(messages.messages.add(), field.name))
    return messages.SerializeToString()


_RANGE = {"key": b"/a", "range_end": b"/o"}
_OPS = [
    {"request_range": _RANGE},
    {"request_put": {"key": b"/orchestra0trust", "prev_kv": True}},
    {"request_delete_range": {"key": b"/p/", "range_end": b"/p0"}},
]
_EXAMPLES = Path(__file__).parents[3] / "examples"

TARGETS = {
    target.__name__: (target, seeds)
    for target, seeds in (
        *sign_in.SEEDS,
        (
            browser_sign_in,
            [b"any;1h30m", b"group:a b, user:ada@example.com", b"authority=a&target=Lw&signature=0"],
        ),
        (join_strings, [JoinString(new_token(bytes(25)), PUBLIC_KEY, ("a:1", "[::1]:7070")).text().encode()]),
        (
            tokens,
            [
                TOKEN.encode(),
                b'{"alg":"ES256","kid":"k","crit":["b64"],"b64":true,"jwk":{}}',
                b'{"alg":"none","kid":"k"}',
            ],
        ),
        (
            certificates,
            [
                ssl.PEM_cert_to_DER_cert(issue_certificate("m1", PUBLIC_KEY, KEY, ["a", "::1"]).decode()),
                PUBLIC_KEY,
                KEY,
            ],
        ),
        (
            manifests,
            [
                *map(Path.read_bytes, sorted(_EXAMPLES.glob("*.yaml"))),
                *(yaml_text(to_manifest(samples.sample(kind, "a"))).encode() for kind in KINDS),
                b'{"apiVersion":"v1","kind":"List","items":[{"a":1.5e3}]}',
            ],
        ),
        (
            patches,
            [
                b'[{"op":"copy","from":"/spec/selector/matchLabels","path":"/metadata/labels"},{"op":"add","path":"/spec/template/spec/containers/0/command/-","value":"x"},{"op":"test","path":"/spec/replicas","value":1}]',
                b'{"metadata":{"$deleteFromPrimitiveList/finalizers":["a"]},"spec":{"replicas":null,"strategy":{"$retainKeys":["type"],"type":"Recreate"},"template":{"spec":{"$setElementOrder/containers":[{"name":"d"}],"containers":[{"name":"c","$patch":"delete"},{"name":"d","resources":{"limits":{"cpu":"1m"}}}]}}}}',
            ],
        ),
        (
            selectors,
            [
                b"a=1,b in (x,y),!c,d notin (),a>0,e.io/f!=g",
                rb"metadata.name==p\,q,spec.priority!=0,status.startTime=",
            ],
        ),
        (
            etcd_requests,
            [
                etcd.TxnRequest(
                    compare=[_RANGE], success=_OPS, failure=[{"request_txn": {"success": _OPS}}]
                ).SerializeToString()
            ],
        ),
        (
            peer_messages,
            [_peer_message(field) for field in raft.PeerMessage.DESCRIPTOR.fields if field.message_type],
        ),
        (
            link_frames,
            [
                *advertisements.encode_advertisement(Advertisement(2, 0, {bytes(3): 5, bytes(15): 1})),
                arp_ndp.announcement_frame(bytes(4), bytes(6)).payload,
                bytes.fromhex("6000000000183aff") + bytes(32) + bytes.fromhex("870078ad") + bytes(20),
            ],
        ),
        (compose_files.compose_files, compose_files.PROJECT_FILES),
        (dns_messages.dns_queries, dns_messages.QUERIES),
        (dns_messages.dns_replies, dns_messages.REPLIES),
        (address_ranges, [b"10.1.0.0/16,fd00::/56 10.2.0.0/24 a.b 192.0.2.0/28,::5-::9,192.0.2.99"]),
        (
            uplinks,
            [
                b"192.168.1.5/24 [2001:db8::1]:7 192.0.2.1 10.0.0.1",
                b"site=a interface=fd00::5/64 public=192.0.2.7 endpoint=192.0.2.7:9",
            ],
        ),
        (invitations, [b"\x0a\x02vm", b"eJzjYirLBQABbQDw"]),
        (loopback_files, [b'[130,[["a","b",7,1,{"80/TCP":18080},{"80/TCP":"why"}]]]']),
        (signing_requests, [base64.b64decode(signing_request("a").spec.request.split(b"-----")[2])]),
        (pod_certificates, [stub_request(), ssl.PEM_cert_to_DER_cert(authority(0))]),
        (cel_expressions.cel_expressions, cel_expressions.EXPRESSIONS),
        (go_templates.go_templates, [text.encode() for text in go_templates.TEMPLATES]),
        (mesh_messages.mesh_members, mesh_messages.MEMBERS),
        (mesh_messages.mesh_probes, mesh_messages.PROBES),
        (mirrors.drbd_statuses, [mirrors.PROC_DRBD.encode()]),
        (mirrors.mirror_records, mirrors.RECORDS),
        (host_folders.records, host_folders.RECORDS),
        (nginx_snippets.nginx_snippets, nginx_snippets.SNIPPETS),
        (rest_requests.rest_heads, rest_requests.HEADS),
        (rest_requests.rest_bodies, rest_requests.BODIES),
        (backup_settings.backup_settings, backup_settings.SEEDS),
        (restic_messages.restic_messages, restic_messages.SEEDS),
        (exposure.exposure_annotations, exposure.SEEDS),
        (iptables_listings.iptables_listings, iptables_listings.SEEDS),
        (docker_socket.docker_socket, docker_socket.SEEDS),
        (dns_settings.dns_settings, dns_settings.SEEDS),
        (vpn_settings.vpn_settings, vpn_settings.SEEDS),
        (notifications.notifications, notifications.SEEDS),
        (wal_files, [WAL]),
        (image_formats.image_documents, image_formats.DOCUMENTS),
        (image_formats.registries_files, image_formats.REGISTRIES),
        (image_formats.image_layers, image_formats.LAYERS),
        (image_formats.image_archives, image_formats.ARCHIVES),
        (snapshot_files, [_backup(snapshot(_machine())), b"|".join(snapshot(_machine()))]),
    )
}
