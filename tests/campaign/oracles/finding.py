"""What an oracle reports, and the limits of the manual that may excuse it."""
from enum import Enum
from typing import NamedTuple

MANUAL_PAGE = "docs/operating/failures.md"


class Limit(Enum):
    """An exception to a rule. Its value quotes `MANUAL_PAGE`, which a test checks."""

    HOST_RESUMES = "its task may write to a mount for a moment"
    UNSEEN_DEPENDENCY = "A task that passes its probes gets traffic"
    NO_HELPER = "While the daemon hangs or is down too, nothing replaces a helper"
    STALE_ROUTING = "A node whose own daemon hangs or has exited keeps sending traffic to the tasks that it chose last"
    UNKNOWN_TASK = "A node that reaches no manager does not learn of tasks"
    UNREPORTED_TASK = "Nor do other nodes learn that one of its own tasks has become ready"
    UNNOTICED_FAULT = "An update, a drain or a scale-down takes no account of a fault before the node is `Down` or degraded"
    LEASE_EXPIRES = "After 10 s without either, it is paused"
    SHARE_IS_FENCED = "it is stopped after 20 s"


class Finding(NamedTuple):
    """A breach of a rule. Without a limit, it is a violation."""

    text: str
    limit: Limit | None = None
