"""How a measurement fails, and how it waits for a failure to pass."""

import time
from collections.abc import Callable
from http.client import HTTPException


class MeasurementError(Exception):
    """A program has failed, or has given a wrong answer."""


FAILURES = (MeasurementError, OSError, HTTPException)


def until(what: str, condition: Callable[[], object], seconds: float = 90) -> None:
    """Waits until the condition is true. Its failures count as false."""
    end, cause = time.monotonic() + seconds, ""
    while time.monotonic() < end:
        try:
            if condition():
                return
        except FAILURES as error:
            cause = f": {error}"
        time.sleep(0.005)
    raise MeasurementError(f"waited {seconds} s in vain until {what}{cause}")
