"""Finds changes that break programs and setups which were written for a former release."""
