"""The process that calls an ACME authority, against servers that answer badly."""

import asyncio
import ssl
import time

import pytest
from aiohttp import web

from orchestra.features.ingress.control.certificates import local_ca
from orchestra.features.ingress.control.certificates.acme_client import AcmeError, connect
from orchestra.security.pki.keys import new_key


async def answer(request: web.Request) -> web.StreamResponse:
    match request.path:
        case "/endless":
            response = web.StreamResponse()
            await response.prepare(request)
            while True:
                await response.write(b" " * 65536)
                # A write to a lost TLS connection neither waits nor fails, so the loop must get a turn.
                await asyncio.sleep(0)
        case "/busy":
            dates = {"Date": "Wed, 01 Jan 2020 00:00:00 GMT", "Retry-After": "Wed, 01 Jan 2020 01:00:00 GMT"}
            problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "come\nlater"}
            return web.json_response(problem, status=429, headers=dates)
        case "/down":
            return web.Response(status=503, text="<html>", headers={"Retry-After": "120"})
        case "/moved":
            return web.Response(status=302, headers={"Location": "/endless"})
        case "/deep":
            return web.Response(text="[" * 100_000)
    return web.json_response({"newNonce": "http://localhost/nonce", "newAccount": "http://localhost/account"})


async def test_each_bad_answer_is_a_short_error(tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    key, own = new_key(), new_key()
    (root := tmp_path / "root").write_bytes(local_ca.root_certificate(key, ["localhost"]))
    (pair := tmp_path / "pair").write_bytes(
        local_ca.site_certificate(["localhost"], own, key, int(time.time())) + own
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pair)
    await (runner := web.ServerRunner(web.Server(answer, handler_cancellation=True))).setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    url = f"https://localhost:{runner.addresses[0][1]}"
    try:
        async with connect() as call:
            for path, said, wait in (
                ("/endless", "^its answer has more than 256 KiB$", 0),
                ("/busy", "^come later$", 3600),
                ("/down", "^it answers with the status 503$", 120),
                ("/moved", "^it answers with the status 302$", 0),
                ("/deep", "^its answer cannot be understood", 0),
            ):
                with pytest.raises(AcmeError, match=said) as raised:
                    await call("open", directory=url + path, ca_file=str(root))
                assert raised.value.retry_after == wait
            await call("open", directory=url, ca_file=str(root))
            with pytest.raises(AcmeError, match="a URL without TLS"):
                await call("sign_in", key=key.decode(), email="", binding_id="", binding_key="")
        async with connect() as call:
            with pytest.raises(AcmeError, match="certificate verify failed"):
                await call("open", directory=url, ca_file="")
    finally:
        await runner.cleanup()
