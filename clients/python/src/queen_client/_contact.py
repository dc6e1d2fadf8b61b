"""Tracks whether the client can reach a node (rule R11)."""

import _socket
import math
import socket
import struct
import sys
from time import monotonic

_SILENCE = 3.0
# Time alone is not enough: a blocked event loop spoils one probe, however long it has lasted.
_MISSES = 3
_AVOIDANCE = 30.0
# Linux's `struct tcp_info`, up to its counts of acknowledged and received bytes.
_TCP_INFO = struct.Struct("=120xQQ")


class Contact:
    """The signs of life of one node."""

    def __init__(self) -> None:
        self._heard_at = -math.inf
        # The consecutive probes without a sign of life, and the start of the first.
        self._misses = 0
        self._silent_since = 0.0
        # The client has left the node for its silence, and has heard nothing since.
        self._is_left = False
        self._avoid_until = -math.inf

    def hear(self) -> None:
        """Records any response, or the progress of a transfer."""
        self._heard_at = monotonic()
        self._misses = 0
        self._is_left = False

    def count_miss(self, began: float) -> bool:
        """Ends a probe. Returns whether the node has been silent since the probe began."""
        if self._heard_at >= began:
            return False
        if self._misses == 0:
            self._silent_since = began
        self._misses += 1
        return True

    def is_unreachable(self) -> bool:
        return self._is_left or (self._misses >= _MISSES and monotonic() - self._silent_since >= _SILENCE)

    def is_in_doubt(self) -> bool:
        """Whether the probes must go on, even if no call is waiting for the node."""
        return self._misses > 0 and not self.is_unreachable()

    def end_doubt(self) -> None:
        """Ends the probes of a leader that another one has replaced."""
        self._misses = 0

    def leave(self) -> None:
        self._is_left = True
        self._avoid_until = monotonic() + _AVOIDANCE

    def is_recently_left(self) -> bool:
        return monotonic() < self._avoid_until

    def is_avoided(self) -> bool:
        """Whether calls go to this node only if all others have failed."""
        return self._is_left or self.is_recently_left()


def transferred(descriptor: int | None) -> int | None:
    """The bytes that have crossed a TCP connection, without those that wait in its send buffer.

    None if the connection is not open, or if the system does not count them.
    """
    if sys.platform != "linux" or descriptor is None:
        return None
    try:
        # Unlike `socket.socket`, gevent does not replace this class.
        borrowed = _socket.socket(socket.AF_INET, socket.SOCK_STREAM, 0, descriptor)
        try:
            info = borrowed.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        finally:
            borrowed.detach()
    except OSError:
        return None
    return sum(_TCP_INFO.unpack(info)) if len(info) == _TCP_INFO.size else None
