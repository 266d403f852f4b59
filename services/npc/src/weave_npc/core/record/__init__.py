"""Who has talked to whom: edges between workloads, their limits, periods and verdicts."""
