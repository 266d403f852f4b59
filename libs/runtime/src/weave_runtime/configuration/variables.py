"""Finds WEAVE_ variables that nothing reads. Services share an environment, so each knows all."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weave_runtime.configuration.variable_names import ALL

PREFIX = "WEAVE_"


def known() -> list[str]:
    """Without the prefix."""
    return [name.removeprefix(PREFIX) for name in ALL if name.startswith(PREFIX)]


def warnings(environ: Mapping[str, str]) -> Iterator[str]:
    """One line for each unknown name. Its value may be a secret, and is left out."""
    # The kubelet sets variables for each Service of the namespace.
    services = [name.removesuffix("SERVICE_HOST") for name in environ if "_SERVICE_HOST" in name]
    links = tuple(service + rest for service in services for rest in ("SERVICE_", "PORT"))
    for name in sorted(environ):
        short = name.removeprefix(PREFIX)
        if short != name and short not in known() and not name.startswith(links):
            yield f"{name!a} has no effect: no service knows this variable{_hint(short)}"


def _hint(short: str) -> str:
    import difflib

    if short == "PASSWORD_FILE":
        return "; use the flag --password-file, or WEAVE_PASSWORD"
    similar = difflib.get_close_matches(short, known(), n=1, cutoff=0.8)
    return f"; is {PREFIX}{similar[0]} meant?" if similar else ""
