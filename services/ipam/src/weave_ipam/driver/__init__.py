"""One task gives the core its inputs, stores the changes, and answers callers."""
