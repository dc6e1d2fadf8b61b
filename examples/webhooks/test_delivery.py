"""Tests without a broker. Run them with `python -m unittest`."""

import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from unittest import TestCase
from unittest.mock import patch

from delivery import DeliveryError, Response, deliver, post, retry_delay_s
from endpoints import ENDPOINTS, Endpoint
from queen_client import Retry
from queen_client.testing import make_job


class HandlerTest(TestCase):
    def setUp(self) -> None:
        self.enterContext(patch.dict("os.environ", ACME_SECRET="x" * 32))
        self.post = self.enterContext(patch("delivery.post", return_value=Response(200)))

    def test_a_429_delays_the_customer(self) -> None:
        self.post.return_value = Response(429, retry_after="30")
        with self.assertRaises(Retry) as raised:
            deliver(make_job({}, partition="acme/orders"))
        self.assertEqual(raised.exception.delay, 30)
        self.assertTrue(raised.exception.whole_key)

    def test_endless_429s_become_failures(self) -> None:
        self.post.return_value = Response(429)
        with self.assertRaises(DeliveryError):
            deliver(make_job({}, partition="acme/orders", attempt=21))

    def test_retry_after_is_bounded(self) -> None:
        cases = {"0": 1, "9" * 400: 3600, "Fri, 01 Jan 2100 00:00:00 GMT": 3600, "": 60, "nan": 60}
        self.assertEqual({header: retry_delay_s(header) for header in cases}, cases)

    def test_an_event_cannot_choose_its_url(self) -> None:
        deliver(make_job({"url": "https://other.invalid"}, partition="acme/orders"))
        self.assertEqual(self.post.call_args.args[0], ENDPOINTS["acme/orders"].url)

    def test_a_remote_endpoint_needs_https(self) -> None:
        with self.assertRaises(ValueError):
            Endpoint("http://acme.invalid", "ACME_SECRET", "webhooks")

    def test_a_misspelt_queue_is_refused(self) -> None:
        with self.assertRaises(ValueError):
            Endpoint("https://acme.invalid", "ACME_SECRET", "Webhooks")


class BadEndpoint(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.wfile.write(b"HTTP/1.0 302 Found\r\nLocation: /elsewhere")
        with suppress(ConnectionError):  # The client hangs up at its deadline.
            while self.path == "/trickle":
                self.wfile.write(b"x")
                time.sleep(0.05)
            self.wfile.write(b"\r\n\r\n")


class RequestTest(TestCase):
    def setUp(self) -> None:
        server = self.enterContext(HTTPServer(("127.0.0.1", 0), BadEndpoint))
        Thread(target=server.handle_request, daemon=True).start()
        self.url = f"http://127.0.0.1:{server.server_port}"

    def test_a_redirect_is_not_followed(self) -> None:
        self.assertEqual(post(self.url, {}, b"").status, 302)

    def test_an_endless_response_times_out(self) -> None:
        with patch("delivery.TIMEOUT_S", 0.3), self.assertRaises(TimeoutError):
            post(f"{self.url}/trickle", {}, b"")
