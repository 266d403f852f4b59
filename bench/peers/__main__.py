"""Prints the tables of an earlier run, and draws its chart again."""

from __future__ import annotations

import argparse
from pathlib import Path

from bench.peers import run
from bench.peers.results import Results


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.peers", description=__doc__)
    parser.add_argument("figures", type=Path, nargs="?", default=run.FIGURES)
    path = parser.parse_args().figures
    if not path.is_file():
        parser.error(f"{path} is missing: `make bench ARGS='--peers DIR'` writes it")
    run.show(Results.from_json(path.read_text()), path)


if __name__ == "__main__":
    main()
