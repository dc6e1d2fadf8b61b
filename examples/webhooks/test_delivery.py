"""Tests without a broker. Run them with `python -m unittest`."""

import asyncio
import time
import traceback
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from unittest import IsolatedAsyncioTestCase
from unittest.mock import ANY, AsyncMock, patch

from delivery import USER_AGENT, DeliveryError, Response, deliver, post, retry_delay_s
from endpoints import ENDPOINTS, Endpoint
from events import Event
from queen_client import Retry
from queen_client.testing import make_job

EVENT = Event("acme/orders", "order-1", {})


class HandlerTest(IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        self.enterContext(patch.dict("os.environ", ACME_SECRET="x" * 32))
        self.post = self.enterContext(patch("delivery.post", return_value=Response(200)))
        self.client = AsyncMock()

    async def test_a_429_delays_the_customer(self) -> None:
        self.post.return_value = Response(429, retry_after="30")
        with self.assertRaises(Retry) as raised:
            await deliver(self.client, EVENT, make_job(EVENT))
        self.assertEqual(raised.exception.delay, 30)
        self.assertTrue(raised.exception.whole_key)

    async def test_endless_429s_become_failures(self) -> None:
        self.post.return_value = Response(429)
        with self.assertRaises(DeliveryError):
            await deliver(self.client, EVENT, make_job(EVENT, attempt=21))

    async def test_a_stalled_trace_does_not_fail_a_delivery(self) -> None:
        self.client.trace = lambda *_: asyncio.Event().wait()
        with patch("delivery.TRACE_TIMEOUT_S", 0), self.assertLogs():
            await deliver(self.client, EVENT, make_job(EVENT))

    async def test_a_success_is_traced(self) -> None:
        await deliver(self.client, EVENT, make_job(EVENT))
        self.client.trace.assert_awaited_once_with(ANY, "response", {"status": 200, "ms": ANY})

    def test_retry_after_is_bounded(self) -> None:
        cases = {"0": 1, "9" * 400: 3600, "Fri, 01 Jan 2100 00:00:00 GMT": 3600, "": 60, "nan": 60}
        self.assertEqual({header: retry_delay_s(header) for header in cases}, cases)

    async def test_an_event_cannot_choose_its_url(self) -> None:
        event = Event("acme/orders", "order-1", {"url": "https://other.invalid"})
        await deliver(self.client, event, make_job(event))
        self.assertEqual(self.post.call_args.args[0], ENDPOINTS["acme/orders"].url)

    def test_a_remote_endpoint_needs_https(self) -> None:
        with self.assertRaises(ValueError):
            Endpoint("http://acme.invalid", "ACME_SECRET", "webhooks")

    def test_a_refused_url_is_not_quoted(self) -> None:
        for url in ("https://acme:[hunter2]@acme.invalid", "https://acme:hunter2\u2100@acme.invalid", "http://hunter2/@acme.invalid"):
            with self.assertRaises(ValueError) as raised:
                Endpoint(url, "ACME_SECRET", "webhooks")
            self.assertNotIn("hunter2", str(raised.exception))

    def test_a_misspelt_queue_is_refused(self) -> None:
        with self.assertRaises(ValueError):
            Endpoint("https://acme.invalid", "ACME_SECRET", "Webhooks")


class FakeEndpoint(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        sender = (self.headers["User-Agent"], self.headers["Authorization"])
        status = 200 if sender == (USER_AGENT, "Basic YWNtZTpodW50ZXIy") else 403
        responses = {
            "/checked": b"HTTP/1.0 %d -\r\n\r\n" % status,
            "/redirect": b"HTTP/1.0 302 Found\r\nLocation: /elsewhere\r\n\r\n",
            "/endless-header": b"HTTP/1.0 200 OK\r\nServer: ",
            "/endless-body": b"HTTP/1.0 200 OK\r\n\r\n",
        }
        self.wfile.write(responses.get(self.path, b"not HTTP\r\n\r\n"))
        with suppress(ConnectionError):  # The client hangs up.
            while self.path.startswith("/endless"):
                self.wfile.write(b"x")
                time.sleep(0.05)


class RequestTest(IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        server = self.enterContext(HTTPServer(("127.0.0.1", 0), FakeEndpoint))
        Thread(target=server.handle_request, daemon=True).start()
        self.url = f"http://acme:hunter2@127.0.0.1:{server.server_port}"

    async def test_the_user_agent_and_the_password_are_sent(self) -> None:
        self.assertEqual(await post(f"{self.url}/checked", {}, b""), Response(200))

    async def test_no_error_quotes_the_url(self) -> None:
        for url in [f"{self.url}/?token=hunter2", f"{self.url}-is-no-port"]:
            with self.assertRaises(DeliveryError) as raised:
                await post(url, {}, b"")
            self.assertNotIn("hunter2", "".join(traceback.format_exception(raised.exception)))

    async def test_a_redirect_is_not_followed(self) -> None:
        self.assertEqual(await post(f"{self.url}/redirect", {}, b""), Response(302))

    async def test_the_body_is_not_read(self) -> None:
        self.assertEqual(await post(f"{self.url}/endless-body", {}, b""), Response(200))

    async def test_an_endless_header_times_out(self) -> None:
        with patch("delivery.TIMEOUT_S", 0.3), self.assertRaises(TimeoutError):
            await post(f"{self.url}/endless-header", {}, b"")
