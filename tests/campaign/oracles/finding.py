"""What an oracle reports."""
from typing import NamedTuple

from ..manual import Limit


class Finding(NamedTuple):
    """A breach of a rule. It is a violation unless a limit excuses it, or expected.txt gives a reason for it."""

    text: str
    limit: Limit | None = None
    expected: str = ""

    @property
    def is_violation(self) -> bool:
        return not (self.limit or self.expected)
