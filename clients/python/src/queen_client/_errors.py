"""Error types. The status and the code of a response choose the type; its text never does."""

import re


class QueenError(Exception):
    """A call failed.

    `may_have_taken_effect` is true if an attempt reached the broker, or may have, and its outcome is unknown.
    The error of a push has its `transaction_id`. Repeat the push with that ID, so that it is not stored twice.
    """

    transaction_id: str | None = None

    def __init__(
        self, message: str, *, status: int | None = None, code: str | None = None, may_have_taken_effect: bool = False
    ) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.may_have_taken_effect = may_have_taken_effect


class Unauthorized(QueenError):
    """401: the token is missing or invalid, even after a new call of the token callback."""


class Forbidden(QueenError):
    """403: the token does not allow the request."""


class Invalid(QueenError, ValueError):
    """Any other 4xx of the broker, a request that is too large, or an argument that the library cannot send."""


class NotFound(QueenError):
    """404: the queue, dead letter or route does not exist."""


class Conflict(QueenError):
    """409, or a transaction that was rolled back because of what is stored."""


class Full(QueenError):
    """A backlog is at its `maxBacklog`, or the tenant at its quota. The same call may succeed later."""


class Unavailable(QueenError):
    """No node carried out the call before its deadline."""


class Closed(QueenError):
    """The client is closed."""


class JobFailed(QueenError):
    """The job has ended without the result that was awaited.

    From a job's handle, `code` is "failed", "cancelled", "replaced", "expired" or "removed".
    From `client.result`, it is "cancelled" or None.
    """


class NoResult(QueenError, TimeoutError):
    """The job's result did not arrive in time."""


FULL_CODES = ("backlog_full", "quota_exceeded")
_BY_STATUS = {401: Unauthorized, 403: Forbidden, 404: NotFound, 409: Conflict}
_BY_ROLLBACK = {
    "kv_precondition": Conflict,
    "duplicate": Conflict,
    "rejected_ack": Conflict,
    "job_cancelled": Conflict,
    "queue_not_found": NotFound,
    **dict.fromkeys(FULL_CODES, Full),
}


def refusal(status: int, code: str | None, message: str) -> QueenError:
    return _BY_STATUS.get(status, Invalid if status >= 400 else QueenError)(message, status=status, code=code)


def rollback(reason: str, message: str) -> QueenError:
    """The message loses the prefix that the broker adds for Queen MQ's clients."""
    return _BY_ROLLBACK.get(reason, Invalid)(re.sub(r"^Q(DUP|KV|TXN) ", "", message), code=reason)
