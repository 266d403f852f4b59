"""Reads the options of a service. `weave_model.options` declares them:

    @dataclass(frozen=True, kw_only=True)
    class Config(CommonOptions):
        conn_limit: int = option(30, env="CONN_LIMIT", help="most links of this peer")

The flag is `--conn-limit`. Without `env=` the environment variable is WEAVE_CONN_LIMIT. A flag has
priority over the environment, and that over the default. An empty variable counts as not set.
"""

from __future__ import annotations

import argparse
import dataclasses
import enum
import re
import sys
import typing
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from weave_model.options import REDACTED, REQUIRED, Spec
from weave_model.problem import Problem, Severity
from weave_runtime.configuration import variables
from weave_runtime.configuration.option_values import parser_of
from weave_runtime.problems import problem_file

C = TypeVar("C")
EXIT_STATUS = 2
# With this flag a service only reads its options, and prints the warnings.
_CHECK = "--check-options"
# These variables have replaced WEAVE_STATE_DIR.
_RENAMED_STATE_DIRS = {f"WEAVE_{name}_STATE_DIR" for name in ("GOSSIP", "IPAM", "ROUTER", "CNI")}


class ConfigError(Exception):
    """One sentence for the user: the option, the source of its value, and what is expected."""


def load(config_class: type[C], argv: Sequence[str], environ: Mapping[str, str]) -> C:
    """Reads the options of a process. `argv` is without the program's name. Raises ConfigError."""
    options = {item.name: item for item in _options(config_class)}
    given = _flags(argv, [*options.values()])
    values = {}
    for name, item in options.items():
        texts, source = given[name], f"flag {item.flag}"
        if not texts and environ.get(item.env):
            texts, source = [environ[item.env]], f"environment {item.env}"
        if texts:
            values[name] = item.read(texts, source)
        elif item.default is REQUIRED:
            raise ConfigError(f"option {item.label} is required: set {item.flag} or {item.env}")
    _refuse_empty_secret(options.values(), values, environ)
    if "state_dir" in options and "state_dir" not in values:
        _refuse_former_state_dir(options["state_dir"], environ)
    try:
        return config_class(**values)
    except ValueError as error:
        raise ConfigError(str(error)) from error


def load_or_exit(
    config_class: type[C], argv: Sequence[str], environ: Mapping[str, str], *, prog: str
) -> C:
    """Reads the options. Ends the process after `--help` (status 0) and after errors (status 2)."""
    if "--help" in argv or "-h" in argv:
        sys.stdout.write(usage(config_class, prog))
        raise SystemExit(0)
    try:
        words = [word for word in argv if word != _CHECK]
        config = _with_warnings(load(config_class, words, environ), environ)
    except ConfigError as error:
        sys.stderr.write(f"{prog}: {error}\n")
        if _CHECK not in argv:
            _leave_reason(config_class, argv, environ, prog, str(error))
        raise SystemExit(EXIT_STATUS) from None
    if _CHECK in argv:
        sys.stdout.writelines(f"WARNING: {text}\n" for text in getattr(config, "notes", ()))
        raise SystemExit(0)
    return config


def _leave_reason(
    config_class: type, argv: Sequence[str], environ: Mapping[str, str], prog: str, reason: str
) -> None:
    """Tells `weave status` why a service does not start."""
    options = list(_options(config_class))
    socket = next((item for item in options if item.name == "socket_path"), None)
    if socket is None:
        return
    try:
        given = _flags(argv, options)[socket.name]
    except ConfigError:
        # The default may be the folder of another process.
        if any(word.startswith(socket.flag) for word in argv):
            return
        given = []
    path = given[-1] if given else environ.get(socket.env) or socket.default
    if path is not REQUIRED and Path(path).is_absolute():
        service = prog.removeprefix("python -m weave_").replace("_", "-")
        cause = f"{service} has exited: {reason}"
        remedy = "Correct the option, or the chart value that sets it"
        problem = Problem(service, "bad-options", Severity.ERROR, cause, remedy)
        problem_file.write_exit(Path(path).parent, problem)


def _with_warnings(config: C, environ: Mapping[str, str]) -> C:
    if not hasattr(config, "notes"):
        return config
    texts = list(variables.warnings(environ))
    # To remove these characters would change existing keys.
    texts += [
        f"option {item.label}: it has white space or an invisible character such as a byte order"
        " mark at an end, which is part of the secret: all peers need the same"
        for item in _options(type(config))
        if item.spec.secret and (secret := getattr(config, item.name))
        if secret != secret.strip() or not secret[0].isprintable()
    ]
    loaded: Any = config
    return typing.cast(C, dataclasses.replace(loaded, notes=tuple(texts)))


def describe(config: Any) -> str:
    """Lists options that differ from their defaults: `map[conn-limit:8 password:<redacted>]`."""
    changed = {
        item.label: item.text_of(getattr(config, item.name))
        for item in _options(type(config))
        if getattr(config, item.name) != item.default
    }
    return f"map[{' '.join(f'{label}:{changed[label]}' for label in sorted(changed))}]"


def usage(config_class: type[Any], prog: str) -> str:
    """The text of `--help`."""
    return _parser(_options(config_class), prog).format_help()


@dataclass(frozen=True, slots=True)
class _Option:
    name: str
    kind: Any
    default: Any
    spec: Spec

    @property
    def label(self) -> str:
        return self.name.replace("_", "-")

    @property
    def flag(self) -> str:
        return f"--{self.label}-file" if self.spec.secret else f"--{self.label}"

    @property
    def env(self) -> str:
        return self.spec.env or f"WEAVE_{self.name.upper()}"

    @property
    def expectation(self) -> str:
        """Possible values and default for `--help`: `[text, json; default text]`."""
        is_choice = isinstance(self.kind, type) and issubclass(self.kind, enum.Enum)
        parts = [", ".join(str(member.value) for member in self.kind)] if is_choice else []
        if self.default is REQUIRED:
            parts.append("required")
        elif self.default not in ("", (), None):
            parts.append(f"default {self.text_of(self.default)}")
        return f" [{'; '.join(parts)}]" if parts else ""

    def read(self, texts: Sequence[str], source: str) -> Any:
        if self.spec.secret and source.startswith("flag"):
            try:
                texts = [Path(texts[-1]).read_text(encoding="utf-8")]
            except (OSError, ValueError) as error:
                raise ConfigError(f"option {self.label}: {source}: {error}") from error
        elif self._hides_any(texts) and source.startswith("flag"):
            raise ConfigError(
                f"option {self.label}: every user of this machine can read a password in an"
                f" argument: set {self.env} in the environment instead"
            )
        if typing.get_origin(self.kind) is not tuple:
            # The value may come from a file, also if Kubernetes has put it into the environment.
            return self._parsed(texts[-1].rstrip("\r\n"), source)
        # An argument that contains a space was quoted, so it is one value.
        separators = r"," if self.spec.positional and source.startswith("flag") else r"[,\s]+"
        words = [word for text in texts for word in re.split(separators, text) if word]
        return tuple(self._parsed(word, source) for word in words)

    def _hides_any(self, texts: Sequence[str]) -> bool:
        return any(
            self.spec.show is not None and REDACTED in self.spec.show(text) for text in texts
        )

    def _parsed(self, text: str, source: str) -> Any:
        try:
            return (self.spec.parse or parser_of(self.kind))(text)
        except ValueError as error:
            quoted = f'"{text}"' if text.isprintable() else ascii(text)
            shown = self.spec.show(text) if self.spec.show else quoted
            raise ConfigError(f"option {self.label}: {source} is {shown}: {error}") from error

    def text_of(self, value: Any) -> str:
        if self.spec.show:
            return self.spec.show(value)
        if isinstance(value, tuple):
            return f"[{' '.join(map(_plain, value))}]"
        if isinstance(value, timedelta):
            return f"{value.total_seconds():g}s"
        text = _plain(value)
        return text.lower() if isinstance(value, bool) else text


def _plain(value: Any) -> str:
    return str(value.value if isinstance(value, enum.Enum) else value)


def _options(config_class: type[Any]) -> list[_Option]:
    kinds = typing.get_type_hints(config_class)
    options: list[_Option] = []
    for field in dataclasses.fields(config_class):
        if spec := field.metadata.get(Spec):
            names = [item.name for item in options]
            place = names.index(spec.after) + 1 if spec.after else len(names)
            options.insert(place, _Option(field.name, kinds[field.name], field.default, spec))
    return options


def _refuse_empty_secret(
    options: Iterable[_Option], given: Container[str], environ: Mapping[str, str]
) -> None:
    """Elsewhere an empty variable counts as not set. A failed `$(cat FILE)` would then turn a
    protection off. Beside another secret, an empty one opens nothing."""
    secrets = [item for item in options if item.spec.secret]
    empty = [item for item in secrets if environ.get(item.env) == ""]
    if empty and not any(item.name in given for item in secrets):
        raise ConfigError(
            f"option {empty[0].label}: environment {empty[0].env} is empty:"
            " give a secret, or remove the variable"
        )


def _refuse_former_state_dir(state_dir: _Option, environ: Mapping[str, str]) -> None:
    """A service that ignored this variable would start without its peer name or its addresses."""
    if environ.get("WEAVE_STATE_DIR") and state_dir.env in _RENAMED_STATE_DIRS:
        raise ConfigError(
            f"WEAVE_STATE_DIR is no longer read: set {state_dir.env} to the directory"
            " that has the state of this service"
        )


def _parser(options: Sequence[_Option], prog: str = "") -> argparse.ArgumentParser:
    words = "".join(f" [{item.label.upper()}...]" for item in options if item.spec.positional)
    parser = argparse.ArgumentParser(
        prog,
        f"{prog} [options]{words}",
        # To ask for the terminal's width, each service would import shutil and three compressors.
        formatter_class=partial(argparse.HelpFormatter, width=100),
        add_help=False,
        allow_abbrev=False,
        exit_on_error=False,
    )
    for item in options:
        is_bool = item.kind is bool
        parser.add_argument(
            item.flag,
            dest=item.name,
            action="append",
            default=[],
            nargs="?" if is_bool else None,
            metavar="=BOOL" if is_bool else "FILE" if item.spec.secret else "VALUE",
            help=f"{item.spec.help}{item.expectation} ({item.env})".replace("%", "%%"),
        )
    return parser


def _flags(argv: Sequence[str], options: Sequence[_Option]) -> dict[str, list[str]]:
    """Returns the texts that the arguments give for each option. Raises ConfigError."""
    # In `--resume host1`, argparse would take the peer for the value of the flag.
    switches = {item.flag: f"{item.flag}=true" for item in options if item.kind is bool}
    try:
        found, rest = _parser(options).parse_known_args([switches.get(w, w) for w in argv])
    except argparse.ArgumentError as error:
        raise ConfigError(str(error)) from error
    # The error of argparse would repeat the value of an unknown flag, which may be a secret.
    if unknown := [word.partition("=")[0] for word in rest if word.startswith("-")]:
        raise ConfigError(f"unknown flag {unknown[0]}")
    given = vars(found)
    if positional := next((item.name for item in options if item.spec.positional), None):
        given[positional] = rest + given[positional]
    elif rest:
        raise ConfigError(f'unexpected argument "{rest[0]}"')
    return given
