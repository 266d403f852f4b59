"""These modules carry out ADD, DEL and GC."""
