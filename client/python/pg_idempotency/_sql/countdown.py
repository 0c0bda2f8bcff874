"""A time limit that does not run out while the process is frozen or its event loop is blocked."""

import time

LAST_STAGE = 1.0  # seconds


class Countdown:
    """After a pause of the process, timers fire before anybody has read the replies that came.

    So the last second is a stage of its own, which begins only once the process runs again.
    """

    def __init__(self, seconds: float) -> None:
        self._last_stage = min(LAST_STAGE, seconds / 2)
        self._is_in_last_stage = False
        self.due = time.monotonic() + seconds - self._last_stage

    def advance(self) -> bool:
        """Call this when it is due. Returns whether the time is over, or else is due again."""
        now = time.monotonic()
        if self._is_in_last_stage and now - self.due < LAST_STAGE:
            return True
        self._is_in_last_stage = True
        self.due = now + self._last_stage
        return False
