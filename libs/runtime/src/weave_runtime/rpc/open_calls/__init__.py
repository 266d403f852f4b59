"""The deprecated `Calls.Open`, which clients of earlier releases use."""
