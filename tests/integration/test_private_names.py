"""Tests of the code that needs a private name of the standard library, where no other test would show a change."""

import contextlib
import ssl
import threading
import time
from pathlib import Path

from orchestra.aio import loop_monitor
from orchestra.aio.rpc.native.certificates import authority_of
from orchestra.features.ingress.control.certificates import local_ca
from orchestra.security.pki.keys import new_key
from tests.waiting import until_blocking


def test_the_stack_of_a_busy_thread_is_described() -> None:
    started = threading.Event()
    is_wanted = True

    def keep_busy() -> None:
        started.set()
        while is_wanted:
            pass

    thread = threading.Thread(target=keep_busy)
    thread.start()
    try:
        started.wait()
        # The thread may still be inside `set`, which counts as waiting.
        until_blocking(loop_monitor._describe_other_threads, lambda stacks: "keep_busy" in stacks)
    finally:
        is_wanted = False
        thread.join()


def test_the_authority_of_a_connection_is_the_end_of_its_verified_chain(tmp_path: Path) -> None:
    root_key = new_key()
    key = new_key()
    root = local_ca.root_certificate(root_key, ["localhost"]).decode()
    pair = tmp_path / "pair"
    pair.write_bytes(local_ca.site_certificate(["localhost"], key, root_key, int(time.time())) + key)
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(pair)
    calling = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    calling.load_verify_locations(cadata=root)
    to_client = ssl.MemoryBIO()
    to_server = ssl.MemoryBIO()
    client = calling.wrap_bio(to_client, to_server, server_hostname="localhost")
    server = serving.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server) * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    assert authority_of(client) == ssl.PEM_cert_to_DER_cert(root)
