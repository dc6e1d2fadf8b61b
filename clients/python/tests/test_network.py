"""TLS, and the proxies that the environment names."""

import asyncio
import base64
import os
import socket
import ssl
import subprocess
from contextlib import suppress
from urllib.parse import urlsplit

import pytest
from conftest import consume

from queen_client import AsyncClient, Client, Invalid, Unavailable
from queen_client.testing import running_broker

pytestmark = pytest.mark.anyio

LOGIN = "Basic " + base64.b64encode(b"user:p@ss").decode()


@pytest.fixture(scope="module")
def identity(tmp_path_factory):
    """The paths of a self-signed certificate for `localhost`, and of its key."""
    directory = tmp_path_factory.mktemp("tls")
    certificate, key = str(directory / "cert.pem"), str(directory / "key.pem")
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=localhost".split()
    extensions = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=critical,CA:FALSE"]
    subprocess.run([*command, *extensions, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return certificate, key


@pytest.fixture(scope="module")
def secure_url(identity):
    with running_broker(QUEEN_TLS_CERT_FILE=identity[0], QUEEN_TLS_KEY_FILE=identity[1]) as url:
        yield url.replace("127.0.0.1", "localhost")


@pytest.fixture
def tls(identity):
    return ssl.create_default_context(cafile=identity[0])


@pytest.fixture(autouse=True)
def no_inherited_proxy(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


class ForwardProxy:
    """Records the method, the target and the login of the first request on each connection."""

    def __init__(self):
        self.seen = []

    async def serve(self, reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        first, *lines = head.decode().strip().split("\r\n")
        method, target, _ = first.split(" ")
        headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
        self.seen.append((method, target, headers.get("proxy-authorization")))
        port = urlsplit(f"//{target}" if method == "CONNECT" else target).port
        node_reader, node_writer = await asyncio.open_connection("127.0.0.1", port)
        if method == "CONNECT":
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        else:
            node_writer.write(head)
        await asyncio.gather(copy(reader, node_writer), copy(node_reader, writer))


async def copy(reader, writer):
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
    writer.close()


@pytest.fixture(params=["http", "https"])
async def forward_proxy(request, identity, monkeypatch):
    """A proxy that is itself reached with or without TLS."""
    proxy, context = ForwardProxy(), None
    if request.param == "https":
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(*identity)
        monkeypatch.setenv("SSL_CERT_FILE", identity[0])
    server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0, ssl=context)
    proxy.url = f"{request.param}://user:p%40ss@localhost:{server.sockets[0].getsockname()[1]}"
    yield proxy
    server.close()


async def check_round_trip(client, queue):
    """The payload needs many TLS records, and the worker's stop abandons a long poll."""
    payload = "x" * 300_000
    await client.push(queue, payload)
    assert [job.data for job in await consume(client, queue, 1, concurrency=2)] == [payload]


async def test_a_private_authority(connect, secure_url, tls, queue):
    await check_round_trip(connect(secure_url, tls=tls), queue)


async def test_an_authority_from_the_environment(connect, secure_url, identity, queue, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", identity[0])
    assert (await connect(secure_url).push(queue, 1)).offset == 0


async def test_an_unknown_authority_and_a_wrong_name_are_refused(connect, secure_url, tls, queue):
    for url, context in (secure_url, None), (secure_url.replace("localhost", "127.0.0.1"), tls):
        with pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED") as failed:
            await connect(url, tls=context, deadline=0.2).kv.get("test", queue)
        assert not failed.value.may_have_taken_effect


async def test_a_client_certificate(connect, identity, tls, queue):
    certificate, key = identity
    settings = {"QUEEN_TLS_CERT_FILE": certificate, "QUEEN_TLS_KEY_FILE": key, "QUEEN_TLS_CLIENT_CA_FILE": certificate}
    tls.load_cert_chain(certificate, key)
    with running_broker(**settings) as url:
        assert (await connect(url.replace("127.0.0.1", "localhost"), tls=tls).push(queue, 1)).offset == 0


async def test_http_proxy(connect, forward_proxy, url, queue, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", forward_proxy.url)
    await check_round_trip(connect(), queue)
    assert forward_proxy.seen[0] == ("POST", f"{url}/api/v1/push", LOGIN)


async def test_https_proxy(connect, forward_proxy, secure_url, tls, queue, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", forward_proxy.url)
    await check_round_trip(connect(secure_url, tls=tls), queue)
    assert set(forward_proxy.seen) == {("CONNECT", secure_url.removeprefix("https://"), LOGIN)}


@pytest.mark.parametrize("forward_proxy", ["http"], indirect=True)
async def test_no_proxy(connect, forward_proxy, queue, monkeypatch):
    monkeypatch.setenv("ALL_PROXY", forward_proxy.url)
    monkeypatch.setenv("NO_PROXY", "localhost, 127.0.0.1")
    assert ((await connect().push(queue, 1)).offset, forward_proxy.seen) == (0, [])
    monkeypatch.delenv("NO_PROXY")
    assert ((await connect().push(queue, 2)).offset, len(forward_proxy.seen)) == (1, 1)


async def test_a_silent_first_address_does_not_hide_the_second(connect, url, queue, monkeypatch):
    # A full backlog drops further connection attempts.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as silent, socket.create_connection(silent.getsockname()):
        addresses = [silent.getsockname(), ("127.0.0.1", urlsplit(url).port)]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", address) for address in addresses]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: list(found))
        assert (await connect(f"http://localhost:{urlsplit(url).port}", deadline=15).push(queue, 1)).offset == 0


async def test_from_env_reaches_a_secure_node(identity, tls, monkeypatch):
    jwt = {"JWT_ENABLED": "true", "JWT_SECRET": "a secret that only this test uses"}
    command = [os.environ["QUEEN_BIN"], "token", "create", "--subject", "app", "--role", "read-write"]
    token = (await asyncio.to_thread(subprocess.check_output, command, env=jwt, text=True)).strip()
    with running_broker(QUEEN_TLS_CERT_FILE=identity[0], QUEEN_TLS_KEY_FILE=identity[1], **jwt) as address:
        url = address.replace("127.0.0.1", "localhost")
        monkeypatch.setenv("QUEEN_URL", f'"{url}, {url}/"\r')
        monkeypatch.setenv("QUEEN_TOKEN", f"'{token}'\r")
        monkeypatch.setenv("QUEEN_CA_FILE", f"{identity[0]}\r")
        async with AsyncClient.from_env(batch_size=1) as client:
            assert [(await client.push("q", n)).offset for n in range(2)] == [0, 1]

        def push(*arguments, **options):
            with Client.from_env(*arguments, **options) as client:
                return client.push("q", 0).offset

        assert await asyncio.to_thread(push) == 2
        for name, value in [("QUEEN_CA_FILE", identity[1]), ("QUEEN_TOKEN", "a\nb")]:
            monkeypatch.setenv(name, value)
            with pytest.raises(Invalid, match=name):
                Client.from_env()
        assert await asyncio.to_thread(push, token, tls=tls) == 3
        monkeypatch.setenv("QUEEN_URL", "localhost:6632")
        with pytest.raises(Invalid, match="QUEEN_URL"):
            Client.from_env(token)


async def test_a_push_above_the_limit_is_invalid_over_tls(connect, identity, tls, queue):
    files = {"QUEEN_TLS_CERT_FILE": identity[0], "QUEEN_TLS_KEY_FILE": identity[1]}
    with running_broker(QUEEN_MAX_BODY_BYTES="2000000", **files) as url:
        client = connect(url.replace("127.0.0.1", "localhost"), tls=tls, deadline=30)
        large, allowed, small = [await client.submit(queue, "x" * size) for size in (24 << 20, 1_500_000, 1)]
        with pytest.raises(Invalid) as raised:
            await large
        assert not raised.value.may_have_taken_effect
        assert [(await allowed).offset, (await small).offset] == [0, 1]


async def test_a_large_push_passes_a_proxy_that_ignores_its_expectation(connect, proxy, queue):
    assert (await connect(proxy.url).push(queue, "x" * 1_500_000)).offset == 0


async def test_jobs_share_their_tls_connections(connect, secure_url, tls, queue):
    client = connect(secure_url, tls=tls)
    await asyncio.gather(*[await client.submit(queue, n, spread=True) for n in range(100)])
    await consume(client, queue, 100, concurrency=16)
    assert 0 < tls.session_stats()["connect"] < 16
