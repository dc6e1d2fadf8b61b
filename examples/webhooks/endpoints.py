"""The configured endpoints. An event names one of them, and never supplies a URL."""

import os
import tomllib
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit


@dataclass(frozen=True)
class Endpoint:
    url: str
    secret_variable: str
    queue: str

    def __post_init__(self) -> None:
        try:
            url = urlsplit(self.url)
        except ValueError:  # Its text can quote the password.
            raise ValueError(f"the URL beside {self.secret_variable} is invalid") from None
        is_local = url.scheme == "http" and url.hostname == "127.0.0.1"
        if url.scheme != "https" and not is_local:
            raise ValueError(f"the URL beside {self.secret_variable} must use https")
        if self.queue not in {"webhooks", "webhooks-bulk"}:
            raise ValueError(f"no worker reads the queue {self.queue!r}")

    def secret(self) -> bytes:
        secret = os.environ.get(self.secret_variable, "")
        if len(secret) < 32:
            raise ValueError(f"set {self.secret_variable} to at least 32 random characters")
        return secret.encode()


_CONFIG = tomllib.loads(Path(__file__).with_name("endpoints.toml").read_text("utf-8-sig"))
ENDPOINTS = {name: Endpoint(**fields) for name, fields in _CONFIG.items()}
