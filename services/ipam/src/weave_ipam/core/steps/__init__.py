"""These steps run after each input, and decide when this peer may use its blocks."""
