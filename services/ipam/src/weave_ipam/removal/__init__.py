"""These tasks remove peers whose Nodes were deleted, and peers that have left."""
