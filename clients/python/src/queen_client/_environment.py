"""A client's arguments from `QUEEN_URL`, `QUEEN_TOKEN` and `QUEEN_CA_FILE`."""

import os
import ssl

from ._errors import Invalid
from ._http import Endpoint
from ._options import ClientOptions


def urls() -> list[str]:
    return [url.strip() for url in (_variable("QUEEN_URL") or "http://127.0.0.1:6632").split(",")]


def token() -> str | None:
    value = _variable("QUEEN_TOKEN")
    if not (value.isascii() and value.isprintable()):
        raise Invalid("QUEEN_TOKEN contains invalid characters")
    return value or None


def with_tls(options: ClientOptions) -> ClientOptions:
    """Adds the authorities in `QUEEN_CA_FILE`, unless the options have their own or no URL needs them."""
    try:
        endpoints = [Endpoint(url, None) for url in urls()]
    except Invalid as error:
        raise Invalid(f"cannot use QUEEN_URL: {error}") from error
    path = _variable("QUEEN_CA_FILE")
    if not path or options.get("tls") or not any(endpoint.is_secure for endpoint in endpoints):
        return options
    try:
        return {**options, "tls": ssl.create_default_context(cafile=path)}
    except OSError as error:
        raise Invalid(f"cannot use QUEEN_CA_FILE={path}: {error}") from error


def _variable(name: str) -> str:
    """A value without the white space and the quotes that an environment file can leave around it."""
    text = os.environ.get(name, "").strip()
    return text[1:-1].strip() if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'" else text
