"""Encrypts a retry record with a secret that only the task's message holds.

Keys are outside a queue's encryption, purges and erasures. These cover the secret, and thereby the
record.
"""

import secrets

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

_NONCE_BYTES = 12


def new_secret() -> str:
    return secrets.token_hex(32)


def seal(secret: str, data: bytes) -> bytes:
    nonce = secrets.token_bytes(_NONCE_BYTES)
    return nonce + AESGCM(bytes.fromhex(secret)).encrypt(nonce, data, None)


def unseal(secret: str, sealed: bytes) -> bytes:
    """Raises ValueError for changed data or another secret."""
    try:
        return AESGCM(bytes.fromhex(secret)).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], None)
    except InvalidTag as error:
        raise ValueError("it does not match the message's secret") from error
