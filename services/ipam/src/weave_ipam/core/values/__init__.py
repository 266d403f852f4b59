"""All parts of the core share these values. None of them decides anything."""
