"""Reads the objects of files, with the checks of the API server."""
