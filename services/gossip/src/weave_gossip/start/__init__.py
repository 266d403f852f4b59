"""These modules create the parts of a run, in the order that wiring.py gives."""
