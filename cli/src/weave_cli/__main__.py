"""The `weave` command."""

from __future__ import annotations

import argparse
import errno
import os
import sys
from collections.abc import Callable, Sequence

from weave_cli.console import retired, terminal
from weave_cli.console.failure import Failure
from weave_cli.parsers.parser import make_parser
from weave_client import Node, ServiceError

# The output may go into a file.
_DISK_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command and returns its exit status: 1 when a service failed or did not answer."""
    parser, verbs = make_parser()
    words = _without_run_dir(sys.argv[1:] if argv is None else argv)
    if not words:
        terminal.warn(parser.format_help().rstrip("\n"))
        return 2
    try:
        retired.refuse_command(words, verbs.choices)
        arguments, unknown = parser.parse_known_args(argv)
        if unknown:
            retired.refuse_options(arguments.prog.removeprefix("weave "), unknown)
    except Failure as failure:
        terminal.warn(f"ERROR: {failure}")
        return 2
    run: Callable[[Node, argparse.Namespace], tuple[str, int]] = arguments.run
    try:
        with Node(arguments.run_dir) as node:
            text, exit_status = run(node, arguments)
        if text:
            terminal.say(text)
    except Failure as failure:
        terminal.warn(f"ERROR: {failure}")
        return failure.exit_status
    except ServiceError as error:
        terminal.warn(f"ERROR: {error}")
        return 1
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        # The reader, for example `head`, has closed the pipe.
        _discard_output()
        return 0
    except OSError as error:
        if error.errno not in _DISK_ERRORS:
            raise
        _discard_output()
        terminal.warn(f"ERROR: the output cannot be written: {error.strerror}")
        return 1
    return exit_status


def _discard_output() -> None:
    # At the end, Python writes the rest, and would print another error.
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _without_run_dir(argv: Sequence[str]) -> Sequence[str]:
    """The words, starting with the command."""
    if argv and argv[0] == "--run-dir":
        return argv[2:]
    return argv[1:] if argv and argv[0].startswith("--run-dir=") else argv


if __name__ == "__main__":
    sys.exit(main())
