"""What the feature decides, without I/O."""
