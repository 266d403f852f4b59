"""The command `kubectl-weave`, which kubectl runs as a plugin."""

from __future__ import annotations

import atexit
import gc
import os
import signal
import sys
from collections.abc import Sequence

from weave_cli.cluster import cleanup
from weave_cli.cluster.agents import Agents
from weave_cli.cluster.parser import common_options, make_parser
from weave_cli.cluster.rig import ENDINGS
from weave_cli.console.failure import Failure
from weave_cli.console.terminal import say, warn
from weave_cli.migration import command as migration
from weave_cli.sources.kubectl import Kubectl


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command and returns its exit status."""
    common, words = common_options().parse_known_args(argv)
    if not words or words[0] == "help":
        words = [*words[1:], "--help"]
    options = make_parser().parse_args(words)
    vars(options).update({name: value for name, value in vars(common).items() if value})
    for each in ENDINGS:
        if signal.getsignal(each) is signal.SIG_DFL:
            signal.signal(each, signal.default_int_handler)
    # For the objects of a large cluster, the search for cycles takes longer than parsing them.
    # Python would also make one at its exit.
    gc.set_threshold(1_000_000)
    atexit.register(gc.freeze)
    kubectl = Kubectl(options.kubeconfig, options.context, options.user, options.kubectl_options)
    try:
        if options.command == "cleanup":
            return cleanup.run(kubectl, options)
        if options.command != "migration":
            return int(options.ask(Agents(kubectl, options), options))
        text, status = migration.run(options, kubectl)
        say(text)
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        # At the end, Python would write the rest, and print another error.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 141
    except (Failure, OSError) as error:
        warn(f"ERROR: {error}")
        return 2
    finally:
        kubectl.close()
    return status


if __name__ == "__main__":
    sys.exit(main())
