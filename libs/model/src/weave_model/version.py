"""The version of this build, as commands, logs and peers show it."""

try:
    from weave_model._build import VERSION
except ModuleNotFoundError:
    # Installed without make, so the commit is unknown.
    VERSION = "0.5.0-dev"

__all__ = ["VERSION"]
