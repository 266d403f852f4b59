"""These modules keep the name, the key and the documents of this peer over restarts."""
