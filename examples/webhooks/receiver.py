"""Plays the customers' servers on loopback, for the guide. An event's ID selects its responses."""

import hmac
import signal
import sys
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from delivery import sign
from endpoints import ENDPOINTS

SIGNATURE_AGE_MAX_S = 300
# The responses before the first 200, by the first word of the ID.
FAILURES = {"flaky": [503, 503], "busy": [429], "gone": [410]}
# A flaky event also fails for this long, so retries without a delay do not deliver it.
OUTAGE_S = 2

first_seen: dict[tuple[str, str], float] = {}
attempts: Counter[tuple[str, str]] = Counter()
accepted: Counter[tuple[str, str]] = Counter()


def report(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}\n", end="", flush=True)


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        endpoint = self.path.removeprefix("/")
        event_id = self.headers.get("Idempotency-Key", "")
        status = handle(endpoint, event_id) if self.is_signed(endpoint, event_id) else 401
        if status != 200 or not event_id.startswith("bulk-"):
            report(f"{endpoint} {event_id}: {status}")
        self.send_response_only(status)
        if status == 429:
            self.send_header("Retry-After", "600")
        self.end_headers()

    def is_signed(self, endpoint: str, event_id: str) -> bool:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        timestamp = self.headers.get("Webhook-Timestamp", "")
        if endpoint not in ENDPOINTS or not timestamp.isdecimal():
            return False
        expected = sign(ENDPOINTS[endpoint].secret(), event_id, timestamp, body)
        given = self.headers.get("Webhook-Signature", "")
        is_recent = abs(time.time() - float(timestamp)) <= SIGNATURE_AGE_MAX_S
        return is_recent and hmac.compare_digest(given.encode(), expected.encode())


def handle(endpoint: str, event_id: str) -> int:
    kind = event_id.partition("-")[0]
    failures = FAILURES.get(kind, [])[attempts[endpoint, event_id] :]
    attempts[endpoint, event_id] += 1
    since = first_seen.setdefault((endpoint, event_id), time.monotonic())
    if failures:
        return failures[0]
    if kind == "flaky" and time.monotonic() - since < OUTAGE_S:
        return 503
    if kind == "slow":
        report(f"{endpoint} {event_id}: started")
        time.sleep(5)
    # A real receiver stores the ID together with the event's effect, and ignores a repeat.
    accepted[endpoint, event_id] += 1
    return 200


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with ThreadingHTTPServer(("127.0.0.1", 8642), Receiver) as server:
        report("the receiver is listening")
        try:
            server.serve_forever()
        finally:
            report(f"repeated events: {accepted.total() - len(accepted)}")
