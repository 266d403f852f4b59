"""What each command needs at a terminal: parsing of words, output, progress and errors."""
