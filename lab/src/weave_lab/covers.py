"""The former name of `weave_lab.open_paths`."""

from weave_lab.open_paths import OPEN_PATH, bind, cover, main

__all__ = ["OPEN_PATH", "bind", "cover", "main"]

if __name__ == "__main__":
    main()
