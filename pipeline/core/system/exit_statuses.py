"""The exit statuses of a command that has finished its work, but whose verdict is no pass."""

REJECTED_STATUS = 3
UNDECIDED_STATUS = 4
VERDICT_STATUSES = (REJECTED_STATUS, UNDECIDED_STATUS)
