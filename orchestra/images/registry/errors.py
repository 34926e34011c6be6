"""Errors in the terms of the OCI distribution specification, "Error Codes"."""

from orchestra.base.errors import BadRequest


class Refusal(BadRequest):
    """The registry refuses a request. `status` is the HTTP status, and `word` the specification's code."""

    def __init__(self, status: int, word: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.word = word
