"""The former name of `weave_lab.steady_traffic`."""

import sys

from weave_lab.steady_traffic import ask, main, serve

__all__ = ["ask", "main", "serve"]

if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
