"""Reads the flags and environment variables of a service, and checks their values."""
