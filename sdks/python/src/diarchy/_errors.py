"""The errors of docs/reference/errors.md."""

import enum
from typing import Self

# The refusals of a machine that have a meaning for the node.
LATER = "the answer comes later: wait for this call"
OVER_QUOTA = "over the group's quota:"
# How a machine's error for a query begins if it is no refusal.
FAILED = "the machine has failed"
SKIPPED = "the command was skipped:"


class Happened(enum.StrEnum):
    """Whether a request took effect. After MAYBE it may still do so."""

    NO = "no"
    MAYBE = "maybe"
    YES = "yes"


class Error(Exception):
    """A request has failed. `happened` covers all attempts; the meaning of `index` depends on `code`.

    After "key_reused", an earlier command with that idempotency key was executed, and `index` is its number.
    """

    duplicate = False  # this is the outcome of an earlier attempt, or of an earlier call with the same idempotency key
    last_event = ""  # the id of a consumer's last event that has survived (consumer_rewound), or that is gone (compacted)

    def __init__(self, message: str, code: str = "internal", happened: Happened = Happened.NO, index: int = 0) -> None:
        super().__init__(message)
        self.message = message
        self.code = code
        self.happened = Happened(happened)  # it is plain text after a trip through JSON
        self.index = index
        self._set_args(Error, message, code, self.happened, index)

    def _set_args(self, kind: type["Error"], *args: object) -> None:
        """Task queues rebuild an exception as `type(error)(*error.args)`. A subclass may have another constructor."""
        if type(self).__init__ is kind.__init__:
            self.args = args

    def _marked(self, duplicate: bool, last_event: str = "") -> Self:
        """For a `raise` statement. An error in a local variable would form a cycle with its traceback."""
        self.duplicate, self.last_event = duplicate, last_event
        return self

    def __str__(self) -> str:
        return f"{self.message} ({self.code}; happened: {self.happened})"


class Refused(Error):
    """The machine's own answer to a command or query that it does not carry out. A machine raises it, and its client gets it.

    For a query, the client's has the code "invalid", and has not happened.
    """

    def __init__(self, message: str, index: int = 0, value: bytes = b"") -> None:
        super().__init__(message, "over_quota" if message.startswith(OVER_QUOTA) else "refused", Happened.YES, index)
        self.value = value
        self._set_args(Refused, message, index, value)
        if message.startswith(SKIPPED):  # it has crashed the machine, and had no effect
            self.code, self.happened = "skipped", Happened.NO

    def __str__(self) -> str:
        return self.message


class QueryRefused(Refused):
    """The refusal of a query, as its client gets it."""

    def __init__(self, message: str, index: int = 0) -> None:
        super().__init__(message, index)
        self.code, self.happened = "invalid", Happened.NO
        self._set_args(QueryRefused, message, index)


def query_refusal(error: Error) -> Refused | None:
    """The refusal that a node reports with an error, if that is one."""
    text = error.message.removeprefix("query: ")
    if error.code != "invalid" or text == error.message or text.startswith((FAILED, "answer too large (")):
        return None
    return QueryRefused(text, error.index)


class Conflict(Error):
    """A key has another revision than expected, or a lock is another's. `index` is that revision, if it is known."""

    def __init__(self, message: str, index: int = 0) -> None:
        super().__init__(message, "conflict", Happened.NO, index)
        self._set_args(Conflict, message, index)


class ConsumerRewound(Error):
    """A restore, revert or recovery has stopped a consumer. Undo the effects of the events after `last_event`, then resume it."""

    def __init__(self, message: str, last_event: str = "") -> None:
        super().__init__(message, "consumer_rewound")
        self.last_event = last_event
        self._set_args(ConsumerRewound, message, last_event)
