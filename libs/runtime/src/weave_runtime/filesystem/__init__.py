"""Safe ways to write files, and the files that the services of a node share."""
