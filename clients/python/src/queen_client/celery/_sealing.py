"""Encrypts a retry record with a secret that only the task's message holds.

Keys are outside a queue's encryption, purges and erasures. These cover the secret, and thereby the
record. The standard library has no cipher, so this is a SHAKE-256 key stream, then HMAC-SHA-256.
"""

import hashlib
import hmac
import secrets

# The length of a secret, a nonce and a tag.
_BYTES = 32


def new_secret() -> str:
    return secrets.token_urlsafe(_BYTES)


def seal(secret: str, data: bytes) -> bytes:
    nonce = secrets.token_bytes(_BYTES)
    body = nonce + _xor(secret, nonce, data)
    return _mac(secret, b"tag", body) + body


def unseal(secret: str, sealed: bytes) -> bytes:
    """Raises ValueError for changed data or another secret."""
    tag, body = sealed[:_BYTES], sealed[_BYTES:]
    if not hmac.compare_digest(tag, _mac(secret, b"tag", body)):
        raise ValueError("it does not match the message's secret")
    return _xor(secret, body[:_BYTES], body[_BYTES:])


def _mac(secret: str, purpose: bytes, data: bytes) -> bytes:
    return hmac.digest(secret.encode(), purpose + data, "sha256")


def _xor(secret: str, nonce: bytes, data: bytes) -> bytes:
    stream = hashlib.shake_256(_mac(secret, b"key", nonce)).digest(len(data))
    return (int.from_bytes(data) ^ int.from_bytes(stream)).to_bytes(len(data))
