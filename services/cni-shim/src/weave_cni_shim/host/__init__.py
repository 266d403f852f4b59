"""These modules write the conflist and the executables on the host."""
